use proptest::prelude::*;

use super::*;

fn insert(table: &str, columns: Option<&[&str]>) -> Insert {
    Insert { table: table.to_owned(), columns: columns.map(|names| names.iter().map(|it| it.to_string()).collect()) }
}

#[test]
fn inserts_are_found_outside_of_comments_and_strings() {
    let sql = r#"-- INSERT INTO a (x)
        WITH new AS (Insert Into Shop."Us""er" AS u (Name, "Mail") VALUES ($1, 'insert into b (it''s)') RETURNING *)
        /* insert into c */ INSERT INTO log (SELECT E'\' insert into d', $x$ insert into e $x$, $2 FROM new)"#;
    assert_eq!(inserts(sql), [insert(r#""shop"."Us""er""#, Some(&["name", "Mail"])), insert(r#""log""#, None)]);
    assert_eq!(inserts("INSERT INTO t DEFAULT VALUES"), [insert(r#""t""#, Some(&[]))]);
    assert_eq!(inserts("INSERT INTO t VALUES (1)"), [insert(r#""t""#, None)]);
}

#[test]
fn only_a_named_concurrent_build_has_an_index() {
    let index = ConcurrentIndex { name: "by_mail".to_owned(), table: r#""shop"."users""#.to_owned() };
    let sql = "-- no-transaction\nCREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS by_mail ON shop.users (mail)";
    assert_eq!(concurrent_index(sql), Some(index));
    assert_eq!(concurrent_index("CREATE INDEX CONCURRENTLY ON users (mail)"), None);
    assert_eq!(concurrent_index("DROP INDEX CONCURRENTLY by_mail"), None);
}

#[test]
fn script_is_split_where_it_ends_a_transaction() {
    let split = |script| parts(script).iter().map(|part| (part.sql.trim(), part.is_rolled_back)).collect::<Vec<_>>();
    assert_eq!(split("BEGIN; a; COMMIT; -- Done"), [("BEGIN; a;", false)]);
    assert_eq!(split("commit; a; end work; b"), [("a;", false), ("b", false)]);
    assert_eq!(split("a; ROLLBACK"), [("a;", true), ("", false)]);
    assert_eq!(split(""), [("", false)]);
}

#[test]
fn trigger_fills_the_columns_that_it_assigns_to() {
    let body = r#"BEGIN NEW.a := 1; IF NEW.b = 1 OR new.c = 2 THEN new."D" = 2; ELSE SELECT 1, 2, 3 INTO NEW.e, x, NEW.f;
        END IF; INSERT INTO log.g VALUES (NEW.h); -- NEW.i := 1;
        NEW.j := lower(NEW.j); NEW.k := coalesce(NEW.k, 1); RETURN NEW; END"#;
    assert_eq!(assigned_columns(body), ["a", "D", "e", "f", "k"]);
}

/// Statements that only seem to end a transaction.
const DECOYS: [&str; 9] = [
    "CREATE TEMP TABLE é () ON COMMIT DROP",
    "DO $a$ BEGIN PERFORM $$;$$; COMMIT; END $a$",
    "SELECT '; commit', E'\\'; commit'",
    "SELECT 1 AS \"; commit\"",
    "SELECT /* /* */ ; commit; */ 1",
    "SELECT -- ; commit\r\n 1",
    "ROLLBACK TO SAVEPOINT a",
    "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END",
    "CREATE PROCEDURE p() BEGIN ATOMIC END",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn parts_are_the_statements_between_commits(
        transactions in prop::collection::vec(prop::collection::vec(prop::sample::select(&DECOYS[..]), 1..4), 1..4),
        commit in prop::sample::select(&["COMMIT;", "end;", "Commit AND CHAIN ;"][..]),
    ) {
        let expected: Vec<String> = transactions.iter().map(|statements| statements.join(";\n") + ";").collect();
        let script = expected.join(commit);
        let found: Vec<&str> = parts(&script).iter().map(|part| part.sql).collect();
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn any_text_has_one_last_part(script in r#"(commit|rollback|[;'"$\\/*é -]|e|\n){0,24}"#) {
        let parts = parts(&script);
        prop_assert_eq!(parts.iter().position(|part| part.is_last), Some(parts.len() - 1));
        prop_assert!(parts.iter().all(|part| script[part.offset..].starts_with(part.sql)));
    }
}
