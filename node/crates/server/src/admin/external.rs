//! Admin API handlers for moving a module to or from an external server, and for reporting that server's reachability.
//!
//! These moves are implemented as placement changes. The scheduler switches traffic over once the destination is ready.

use outpost_cluster::{Members, Reachability};
use outpost_core::config::parse_external_address;
use outpost_placement::{
    Assignment, AssignmentChange, Command, Document, Hosting, HostingKind, KindName, ModuleDeclaration, ReplicaCount,
    State,
};
use outpost_proto::{
    admin::v1::{Changed, ClusterModule, MoveRequest, NodeVerdict},
    external::TARGET,
    id::{ModuleName, NodeId},
};
use outpost_security::Operator;
use tonic::{Response, Status};

use super::{AdminError, AdminService, MoveError, with_reason};

impl AdminService {
    /// Moves a module to an external server. This node first checks that the server is healthy and compatible.
    pub(super) async fn move_out(
        &self,
        operator: &Operator,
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
        parse_external_address(&address)
            .map_err(|error| AdminError::cannot_move(&module, TARGET, MoveError::InvalidAddress(error)))?;
        // The server receives the module's calls along with the node's credentials, so changing the address requires
        // unrestricted access.
        if known.as_ref() != Some(&address) {
            operator.may_change_all().map_err(AdminError::Forbidden)?;
        }
        let has_state = declared.state.is_some();
        if has_state && declared.sharding.is_none() && !request.discard_state && !rules.discard_state {
            return Err(AdminError::cannot_move(&module, TARGET, MoveError::StateNotExportable).into());
        }
        // Record the current kind in the rules so that `move_in` can restore it.
        match (rules.kind, declared.kind) {
            (Some(KindName::Pool), _) => rules.pool.min = Some(rules.pool.min()),
            (Some(KindName::Replicated), HostingKind::Exclusive) => {
                rules.replicas = rules.replicas.or(Some(ReplicaCount::Every))
            }
            _ => {}
        }
        rules.kind = Some(KindName::External);
        rules.address = Some(address.clone());
        rules.discard_state = has_state;
        let document = Document::of("move", spec);
        // Validate the document first, so that an invalid request fails without contacting the server.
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
        let reason = with_reason(format!("move {module} to {address}"), &request.reason);
        // The health check can take a while, so fail if the placement has changed in the meantime.
        self.change(Some(version), operator, request.author, reason, |_, _| Ok(document)).await
    }

    /// Moves an external module back into the cluster.
    ///
    /// The external address stays in the placement so that a later move can reuse it.
    pub(super) async fn move_in(
        &self,
        operator: &Operator,
        module: ModuleName,
        node: NodeId,
        request: MoveRequest,
    ) -> Result<Response<Changed>, Status> {
        let state = self.state();
        if self.module(&state, module.as_str())?.1.kind == HostingKind::External {
            return Err(AdminError::cannot_move(&module, &node, MoveError::NotImplemented).into());
        }
        let version = state.spec().0;
        let mut spec = state.spec().1.clone();
        let rules = spec.modules.entry(module.clone()).or_default();
        rules.kind = if rules.pool.is_empty() {
            rules.replicas.is_some().then_some(KindName::Replicated)
        } else {
            Some(KindName::Pool)
        };
        rules.discard_state = false;
        if let Some(reason) = self.obstacle(&state, &spec, &module, &node) {
            return Err(AdminError::cannot_move(&module, &node, MoveError::Ineligible { reason }).into());
        }
        let document = Document::of("move", spec);
        self.check(&state, &document)?;
        match state.assignments.get(&module) {
            // This only records the target node. It has no effect until the placement change below is committed.
            Some(assignment) if matches!(assignment.hosting, Hosting::External { .. }) => {
                let change = AssignmentChange::Recall(node.clone());
                let command = Command::Assignment {
                    module: module.clone(),
                    expect: assignment.version,
                    change,
                    reason: request.reason,
                };
                self.propose(operator, request.author.clone(), command).await?;
            }
            Some(assignment)
                if assignment.returning_from.is_none()
                    && !assignment.names(&node)
                    && let Some(host) = assignment.hosts().first() =>
            {
                return Err(AdminError::cannot_move(&module, &node, MoveError::StillHosted((*host).clone())).into());
            }
            _ => {}
        }
        self.change(Some(version), operator, request.author, format!("move {module} back to {node}"), |_, _| {
            Ok(document)
        })
        .await
    }
}

fn reaches<'a>(module: &ModuleName, members: &'a Members) -> Vec<(&'a NodeId, &'a Reachability)> {
    let alive = members.iter().filter(|(_, member)| member.alive);
    alive.filter_map(|(node, member)| Some((node, member.externals.get(module)?))).collect()
}

/// Fills in the status fields of a module that is external, or is moving to or from an external server.
pub(super) fn describe(
    mut module: ClusterModule,
    name: &ModuleName,
    declared: &ModuleDeclaration,
    state: &State,
    members: &Members,
) -> ClusterModule {
    let desired = state.spec().1.external(name);
    let current = state.assignments.get(name).and_then(Assignment::address);
    let lacks_code = declared.kind == HostingKind::External;
    if desired.is_none() && current.is_none() && !lacks_code {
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
    let status = if desired != current {
        module.moving_to =
            if desired.is_some() { TARGET } else { module.hosts.first().map_or("the program", |host| &host.node) }
                .to_owned();
        "moving"
    } else if module.address.is_empty() {
        module.problems = vec![format!("no external address is configured; set `external.{name}.address`")];
        "unplaced"
    } else {
        let problems =
            reaches.iter().filter_map(|(node, reach)| Some(format!("from {node}, {}", reach.problem.as_ref()?)));
        module.runtime_problems.extend(problems.take(3));
        if reaches.iter().all(|(_, reach)| reach.up > 0) { "serving" } else { "degraded" }
    };
    ClusterModule { state: status.to_owned(), ..module }
}

/// Reports, for each live node, how many of an external module's servers it can reach.
pub(super) fn verdicts(module: &ModuleName, members: &Members) -> Vec<NodeVerdict> {
    let mut verdicts = Vec::new();
    for (node, Reachability { up, known, problem, .. }) in reaches(module, members) {
        let mut reason = format!("{up} of {known} servers reachable");
        if let Some(problem) = problem {
            reason += &format!("; {problem}");
        }
        verdicts.push(NodeVerdict { node: node.to_string(), host: false, eligible: false, reason });
    }
    verdicts
}
