#!/usr/bin/env bash
# Lints and tests the Helm chart and the scripts in this directory. Prints one line per step and exits with status 1 on
# the first failure.
#
# The working tree is never modified. Dependencies are downloaded on the first run and cached (see lib.sh).
set -euo pipefail
source "$(dirname "$0")/lib.sh"
export PYTHONDONTWRITEBYTECODE=1

# Kubernetes versions to validate the manifests against: the oldest, the newest, and one in between.
versions=(1.32.0 1.34.0 1.37.0)
# Checkov checks that we skip on purpose:
#   CKV_K8S_11              A CPU limit would throttle a busy node until its peers consider it dead.
#   CKV_K8S_21              The user chooses the namespace.
#   CKV_K8S_35              Nodes read the database URL and the cluster secret from the environment.
#   CKV_K8S_15, CKV_K8S_43  The user chooses the pull policy and whether to pin images by digest.
#   CKV2_K8S_6              The user chooses whether to restrict traffic. Ports for nodes and operators use mutual TLS.
#   CKV_K8S_8, CKV_K8S_9    Job and test pods run to completion, so they need no probes.
skipped=CKV_K8S_11,CKV_K8S_15,CKV_K8S_21,CKV_K8S_35,CKV_K8S_43,CKV2_K8S_6
skipped_for_jobs=CKV_K8S_8,CKV_K8S_9

step() { printf '%-52s' "$1"; started=$EPOCHREALTIME; }
ok() { printf ' ok %4.1f s  %s\n' "$(awk "BEGIN { print $EPOCHREALTIME - $started }")" "${1:-}"; }
try() { # try COMMAND...: runs a command, and prints its output only if it fails
  local output
  output=$("$@" 2>&1) || { printf ' FAILED\n%s\n' "$output"; exit 1; }
}

need_python
need_helm
chart=$deploy/helm/outpost
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

step "shell scripts"
for script in "$deploy"/*.sh; do try bash -n "$script"; done
if command -v shellcheck >/dev/null; then
  try shellcheck -x -P "$deploy" "$deploy"/*.sh
  ok
else
  ok "syntax check only (shellcheck not found)"
fi

step "helm lint --strict"
for values in "$chart"/ci/*-values.yaml; do try "$HELM" lint --strict --quiet -f "$values" "$chart"; done
ok

step "helm template"
mkdir "$work/rendered"
count=0
for values in "$chart"/ci/*-values.yaml; do
  for version in "${versions[@]}"; do
    output=$work/rendered/$(basename "$values" -values.yaml)-$version.yaml
    render=("$HELM" template shop "$chart" --namespace prod --kube-version "$version" -f "$values")
    "${render[@]}" >"$output" 2>"$work/error" || { printf ' FAILED\n%s: ' "$values"; cat "$work/error"; exit 1; }
    count=$((count + 1))
  done
done
ok "$count combinations"

step "Kubernetes schema validation"
mkdir "$work/builtin"
"$CHECKS_PYTHON" - "$work" <<'P'
import pathlib, sys, yaml

# Filter out custom resources (Prometheus Operator and Gateway API), which the Kubernetes schemas do not cover.
work = pathlib.Path(sys.argv[1])
for file in (work / "rendered").glob("*.yaml"):
    custom = ("monitoring.coreos.com/", "gateway.networking.k8s.io/")
    builtin = [doc for doc in yaml.safe_load_all(file.read_text()) if doc and not doc["apiVersion"].startswith(custom)]
    (work / "builtin" / file.name).write_text(yaml.safe_dump_all(builtin))
P
for version in "${versions[@]}"; do
  try "$CHECKS_PYTHON" -m kubernetes_validate --strict --quiet -k "$version" "$work"/builtin/*-"$version".yaml
done
ok "${versions[*]}"

step "manifest rules"
try "$CHECKS_PYTHON" "$deploy/check/rules.py" manifests "$work"/rendered/*.yaml
ok

step "invalid values are rejected"
try "$CHECKS_PYTHON" "$deploy/check/rules.py" invalid-values "$HELM" "$chart" "$deploy/check/invalid-values"
ok

step "value changes affect only the expected resources"
try "$CHECKS_PYTHON" "$deploy/check/rules.py" changes "$HELM" "$chart"
ok

step "values.yaml, schema and README are in sync"
try "$CHECKS_PYTHON" "$deploy/check/values.py" "$chart"
ok

step "alerting rules"
if command -v promtool >/dev/null; then
  try promtool test rules "$deploy/check/alerts.test.yaml"
  ok
else
  ok "skipped (promtool not found)"
fi

step "yamllint"
try "$CHECKS_PYTHON" -m yamllint --strict -c "$deploy/check/yamllint.yaml" \
  "$chart/Chart.yaml" "$chart/values.yaml" "$chart/ci" "$chart/files" \
  "$deploy/check/alerts.test.yaml" "$deploy/check/invalid-values"
ok

step "helm package"
try "$HELM" package "$chart" -d "$work"
ok

step "checkov"
mkdir "$work/nodes" "$work/jobs"
newest=${versions[-1]}
for values in csi secret ipv6; do cp "$work/rendered/$values-$newest.yaml" "$work/nodes"; done
"$CHECKS_PYTHON" - "$work" <<'P'
import pathlib, sys, yaml

# Split off the pods that run to completion, so that they can be scanned without the probe checks.
work = pathlib.Path(sys.argv[1])
for file in sorted((work / "nodes").glob("*.yaml")):
    jobs, rest = [], []
    for manifest in filter(None, yaml.safe_load_all(file.read_text())):
        (jobs if manifest["kind"] in ("Job", "Pod") else rest).append(manifest)
    file.write_text(yaml.safe_dump_all(rest))
    if jobs:
        (work / "jobs" / file.name).write_text(yaml.safe_dump_all(jobs))
P
checkov=$(dirname "$CHECKS_PYTHON")/checkov
try "$checkov" -d "$work/nodes" --framework kubernetes --compact --quiet --skip-download --skip-check "$skipped"
try "$checkov" -d "$work/jobs" --framework kubernetes --compact --quiet --skip-download \
  --skip-check "$skipped,$skipped_for_jobs"
ok

printf 'deploy: all checks passed\n'
