//! Moves a module out of the program and back in, and shows operators how the nodes reach it.
//!
//! Such a move is a change of the placement. The scheduler makes the switch when the other side is ready.

use outpost_placement::{
    Assignment, AssignmentChange, Command, Count, Document, Hosting, Kind, KindName, ModuleDeclaration, State,
};
use outpost_proto::{
    admin::v1::{Changed, ClusterModule, MoveRequest, NodeVerdict},
    external::{Address, TARGET},
    id::{ModuleName, NodeId},
};
use tonic::{Response, Status};

use super::{AdminError, MoveError, Operators, with_reason};
use crate::{
    membership::{Members, Reach},
    security::Operator,
};

impl Operators {
    /// Makes a module external, if this node finds a server that is healthy and fits.
    pub(super) async fn move_out(
        &self,
        asker: &Operator,
        module: ModuleName,
        request: MoveRequest,
    ) -> Result<Response<Changed>, Status> {
        let state = self.state();
        let (_, declared) = self.module(&state, module.as_str())?;
        let version = state.spec().0;
        let mut spec = state.spec().1.clone();
        let rules = spec.modules.entry(module.clone()).or_default();
        let known = rules.address.clone().or_else(|| self.externals.contract(&module)?.address.clone());
        let address = Some(request.address).filter(|address| !address.is_empty()).or(known.clone());
        let address = address.ok_or_else(|| AdminError::cannot_move(&module, TARGET, MoveError::NoAddress))?;
        address
            .parse::<Address>()
            .map_err(|error| AdminError::cannot_move(&module, TARGET, MoveError::InvalidAddress(error.into())))?;
        // Whoever chooses the address gets the module's calls, and the node's credentials for it.
        if known.as_ref() != Some(&address) {
            asker.may_change_all()?;
        }
        let loses = declared.state.is_some();
        if loses && declared.sharding.is_none() && !request.discard_state && !rules.lose_state {
            return Err(AdminError::cannot_move(&module, TARGET, MoveError::StateStaysInside).into());
        }
        // These rules tell the kind for the return.
        match (rules.kind, declared.kind) {
            (Some(KindName::Pool), _) => rules.pool.min = Some(rules.pool.min()),
            (Some(KindName::Replicated), Kind::Exclusive) => rules.replicas = rules.replicas.or(Some(Count::Every)),
            _ => {}
        }
        rules.kind = Some(KindName::External);
        rules.address = Some(address.clone());
        rules.lose_state = loses;
        let document = Document::of("move", spec);
        self.check(&state, &document)?;
        let upstream = self.externals.open(&module, &address);
        let health = upstream.checked().await;
        if !health.is_ready {
            let problem = MoveError::Unreachable {
                node: self.view.me.clone(),
                address,
                problem: health.problem.unwrap_or_default(),
            };
            return Err(AdminError::cannot_move(&module, TARGET, problem).into());
        }
        let why = with_reason(format!("move {module} to {address}"), &request.reason);
        self.change(Some(version), asker, request.author, why, |_, _| Ok(document)).await
    }

    /// Takes an external module back into the program. The placement keeps its address, for the next move out.
    pub(super) async fn move_in(
        &self,
        asker: &Operator,
        module: ModuleName,
        node: NodeId,
        request: MoveRequest,
    ) -> Result<Response<Changed>, Status> {
        let state = self.state();
        if self.module(&state, module.as_str())?.1.kind == Kind::External {
            return Err(AdminError::cannot_move(&module, &node, MoveError::NoCode).into());
        }
        let version = state.spec().0;
        let mut spec = state.spec().1.clone();
        let rules = spec.modules.entry(module.clone()).or_default();
        rules.kind = if rules.pool.is_empty() {
            rules.replicas.is_some().then_some(KindName::Replicated)
        } else {
            Some(KindName::Pool)
        };
        rules.lose_state = false;
        if let Some(reason) = self.obstacle(&state, &spec, &module, &node) {
            return Err(AdminError::cannot_move(&module, &node, MoveError::Ineligible { reason }).into());
        }
        let document = Document::of("move", spec);
        self.check(&state, &document)?;
        match state.assignments.get(&module) {
            // This entry changes nothing until the placement follows.
            Some(assignment) if matches!(assignment.hosting, Hosting::External { .. }) => {
                let change = AssignmentChange::Recall(node.clone());
                let command = Command::Assignment {
                    module: module.clone(),
                    expect: assignment.version,
                    change,
                    why: request.reason,
                };
                self.propose(asker, request.author.clone(), command).await?;
            }
            Some(assignment)
                if assignment.returning_from.is_none()
                    && !assignment.names(&node)
                    && let Some(host) = assignment.hosts().first() =>
            {
                return Err(AdminError::cannot_move(&module, &node, MoveError::NotLeft((*host).clone())).into());
            }
            _ => {}
        }
        self.change(Some(version), asker, request.author, format!("move {module} back to {node}"), |_, _| Ok(document))
            .await
    }
}

fn reaches<'a>(module: &ModuleName, members: &'a Members) -> Vec<(&'a NodeId, &'a Reach)> {
    let alive = members.iter().filter(|(_, member)| member.alive);
    alive.filter_map(|(node, member)| Some((node, member.externals.get(module)?))).collect()
}

/// Completes the description of a module that is external, or on its way out or in.
pub(super) fn describe(
    mut module: ClusterModule,
    name: &ModuleName,
    declared: &ModuleDeclaration,
    state: &State,
    members: &Members,
) -> ClusterModule {
    let wanted = state.spec().1.external(name);
    let current = state.assignments.get(name).and_then(Assignment::address);
    let lacks_code = declared.kind == Kind::External;
    if wanted.is_none() && current.is_none() && !lacks_code {
        return module;
    }
    let reaches = reaches(name, members);
    if current.is_some() || lacks_code {
        let address = current.or(reaches.first().map(|(_, reach)| &reach.address));
        TARGET.clone_into(&mut module.kind);
        module.replicas = 0;
        module.address = address.cloned().unwrap_or_default();
        "none".clone_into(&mut module.state_class);
    }
    let word = if wanted != current {
        module.moving_to =
            if wanted.is_some() { TARGET } else { module.hosts.first().map_or("the program", |host| &host.node) }
                .to_owned();
        "moving"
    } else if module.address.is_empty() {
        module.problems = vec![format!("it has no address; set `external.{name}.address`")];
        "unplaced"
    } else {
        let problems =
            reaches.iter().filter_map(|(node, reach)| Some(format!("from {node}, {}", reach.problem.as_ref()?)));
        module.runtime_problems.extend(problems.take(3));
        if reaches.iter().all(|(_, reach)| reach.up > 0) { "serving" } else { "degraded" }
    };
    ClusterModule { state: word.to_owned(), ..module }
}

/// Says for each node how it reaches an external module.
pub(super) fn verdicts(module: &ModuleName, members: &Members) -> Vec<NodeVerdict> {
    let mut verdicts = Vec::new();
    for (node, Reach { up, known, problem, .. }) in reaches(module, members) {
        let mut reason = format!("it reaches {up} of {known} servers");
        if let Some(problem) = problem {
            reason += &format!("; {problem}");
        }
        verdicts.push(NodeVerdict { node: node.to_string(), host: false, eligible: false, reason });
    }
    verdicts
}
