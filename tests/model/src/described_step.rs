//! Steps that are described in plain text, for a model whose processes all run the same code.

use std::fmt;

/// A step of a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The process that takes the step, if any.
    process: Option<usize>,
    text: &'static str,
    pub(crate) is_fault: bool,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process {
            Some(id) => write!(f, "process {id} {}", self.text),
            None => f.write_str(self.text),
        }
    }
}

/// Collects the enabled steps of one state.
pub(crate) struct Steps<'a, World> {
    world: &'a World,
    /// The process that takes the steps which are added next.
    pub(crate) process: Option<usize>,
    pub(crate) enabled: Vec<(Step, World)>,
}

impl<'a, World: Clone> Steps<'a, World> {
    pub(crate) fn new(world: &'a World) -> Self {
        Self { world, process: None, enabled: Vec::new() }
    }

    pub(crate) fn add(&mut self, text: &'static str, change: impl FnOnce(&mut World)) {
        self.push(text, false, change);
    }

    pub(crate) fn add_fault(&mut self, text: &'static str, change: impl FnOnce(&mut World)) {
        self.push(text, true, change);
    }

    fn push(&mut self, text: &'static str, is_fault: bool, change: impl FnOnce(&mut World)) {
        let mut world = self.world.clone();
        change(&mut world);
        self.enabled.push((Step { process: self.process, text, is_fault }, world));
    }
}
