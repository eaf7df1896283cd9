//! Which tasks start again, where they run, and how they are seen.

use outpost::{Budget, StateClass};

use super::*;

#[tokio::test]
async fn each_rule_restarts_the_tasks_that_otp_restarts() {
    let begin = |patient: &Patient| {
        for (rule, names) in [
            (RestartPolicy::Always, ["a-error", "a-ok", "a-panic"]),
            (RestartPolicy::OnFailure, ["f-error", "f-ok", "f-panic"]),
            (RestartPolicy::Never, ["n-error", "n-ok", "n-panic"]),
        ] {
            for name in names {
                let mut runs = 0;
                patient.ctx.supervise(name, rule, move || {
                    runs += 1;
                    assert!(runs > 1 || !name.ends_with("panic"), "before the first await");
                    async move {
                        match runs {
                            1 if name.ends_with("ok") => Ok(()),
                            // An error that tells of another's stop is a failure too.
                            1 => Err(Status::cancelled("shutdown").into()),
                            _ => pending().await,
                        }
                    }
                });
            }
        }
    };
    // Five restarts fit exactly, so tasks that do not restart count for nothing.
    let ward = Ward::start(nodes(1), |it| it.budget(Budget::new().restart_limit(5, 1000 * MS)), begin).await;
    let wanted = ["running", "running", "running", "running", "ended", "running", "failed", "ended", "failed"];
    let restarts = |it: &SupervisedModule| it.tasks.iter().map(|task| task.restarts).collect::<Vec<_>>();
    ward.tree_shows("n1", |it| states(it) == wanted && restarts(it) == [1, 1, 1, 1, 0, 1, 0, 0, 0]).await;
    ward.event("task-failed", "task `n-panic` has failed for good: panic: before the first await").await;
    ward.event("task-ended", "`f-ok`").await;
    ward.why_says("on n1, task `n-error` has failed for good").await;
    assert_eq!(ward.script.starts.load(SeqCst), 1);
}

#[tokio::test]
async fn thousand_tasks_that_panic_are_all_counted_and_make_one_event() {
    let begin = |it: &Patient| {
        for _ in 0..1000 {
            it.ctx.spawn("once", async { std::panic::resume_unwind(Box::new("boom")) });
        }
    };
    let ward = Ward::start(nodes(1), |it| it, begin).await;
    let patient = ward.tree_shows("n1", |it| it.tasks.iter().any(|task| task.failures == 1000)).await;
    ward.event("task-failed", "panic: boom").await;
    assert_eq!(ward.events("patient").await.iter().filter(|event| event.0 == "task-failed").count(), 1);
    assert_eq!((patient.restarts, states(&patient)), (0, vec!["failed"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn task_runs_on_one_node_at_a_time_and_may_finish_before_a_move() {
    let begin = |patient: &Patient| {
        patient.supervise("work", RestartPolicy::Never, |it| async move {
            it.script.note(format!("+{}", it.node));
            it.ctx.draining().await;
            // The last piece of work takes longer than a move.
            tokio::time::sleep(100 * MS).await;
            *it.sum.write() += 100;
            it.script.note(format!("-{}", it.node));
            Ok(())
        });
    };
    let cases = [
        (Sum::Parameter, (|it| it.state(StateClass::Ephemeral)) as fn(Module) -> Module, 201),
        (Sum::Own, Module::stateless, 1),
    ];
    for (origin, register, sum) in cases {
        let ward = Ward::with_sum(origin, nodes(2), register, begin).await;
        for node in ["n2", "n1"] {
            ward.move_module("patient", node).await;
            ward.script_shows(|it| it.notes().last() == Some(&format!("+{node}"))).await;
        }
        assert_eq!(ward.script.notes(), ["+n1", "-n1", "+n2", "-n2", "+n1"]);
        assert_eq!(ward.call("n1", "").await.unwrap().number, sum);
    }
}

#[tokio::test]
async fn task_that_an_operator_has_stopped_stays_stopped_through_a_restart() {
    let begin = |patient: &Patient| {
        patient.works();
        patient.supervise("other", RestartPolicy::Always, |it| async move {
            it.script.note("runs");
            pending().await
        });
    };
    let ward = Ward::start(nodes(1), |it| it.budget(Budget::new().restart_limit(0, LONG)), begin).await;
    ward.script_shows(|it| it.notes().len() == 1).await;
    ward.try_apply("[module.patient]\nstopped_tasks = [\"ohter\"]").await.unwrap();
    ward.why_says("names the unknown task `ohter`; the module's supervised tasks: other").await;
    ward.try_apply("[module.patient]\nstopped_tasks = [\"other\"]").await.unwrap();
    ward.why_says("task `other` is stopped").await;
    assert_eq!(ward.script.starts.load(SeqCst), 1, "a stop by hand is no failure");
    ward.script.crashes.add_permits(1);
    ward.tree_shows("n1", |it| it.restarts == 1 && states(it) == ["stopped", "running"]).await;
    assert_eq!(ward.script.notes().len(), 1);
    ward.try_apply("").await.unwrap();
    ward.script_shows(|it| it.notes().len() == 2).await;
}
