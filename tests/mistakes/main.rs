//! Each case has one mistake, which must cause one short error that points at the user's own code.
//!
//! The compiler's wording changes between releases. To accept it, run with `TRYBUILD=overwrite` and review the diff.

use std::fs;

const MAX_LINES: usize = 30;

#[test]
fn each_mistake_causes_one_short_error() {
    trybuild::TestCases::new().compile_fail("cases/*.rs");

    for entry in fs::read_dir("cases").unwrap() {
        let case = entry.unwrap().path().with_extension("rs");
        let output = fs::read_to_string(case.with_extension("stderr")).unwrap();
        assert_eq!(output.lines().filter(|line| line.starts_with("error")).count(), 1, "{output}");
        assert!(output.lines().count() <= MAX_LINES, "{output}");

        let source = fs::read_to_string(&case).unwrap();
        let marked = source.lines().position(|line| line.ends_with("// here")).unwrap() + 1;
        let location = output.lines().find(|line| line.contains("-->")).unwrap();
        assert!(location.contains(&format!(".rs:{marked}:")), "expected the error on line {marked}: {output}");
    }
}
