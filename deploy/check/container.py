"""Translates a single-container pod spec into `podman run` arguments, emulating the kubelet.

Usage: container.py MANIFESTS NAME POD ADDRESS WORK [LABEL=VALUE...]

NAME is the name of a StatefulSet or Job in MANIFESTS. The output has one argument per line: the podman options, then an
empty line, then the container's arguments.

Directories under WORK stand in for Kubernetes storage. Secrets are read from secret/NAME, the persistent volume is
data/POD, and ConfigMap and Secret volumes are written to mounts/POD. An environment variable that refers to a pod label
is set to the matching VALUE, or to an empty string if the label was not given.
"""

import os
import shutil
import sys
from pathlib import Path

import yaml

manifests, name, pod, address, work, *labels = sys.argv[1:]
labels = dict(label.split("=", 1) for label in labels)
work = Path(work)
documents = [manifest for manifest in yaml.safe_load_all(Path(manifests).read_text()) if manifest]
[template] = [m["spec"]["template"]["spec"] for m in documents if m["metadata"]["name"] == name and m["kind"] in ("StatefulSet", "Job")]
configs = {m["metadata"]["name"]: m["data"] for m in documents if m["kind"] == "ConfigMap"}
[container] = template["containers"]
group = template["securityContext"]["fsGroup"]
arguments = []

fields = {"metadata.name": pod, "status.podIP": address}
variables = {}
for variable in container["env"]:
    if "valueFrom" in variable:
        path = variable["valueFrom"]["fieldRef"]["fieldPath"]
        value = labels.get(path.removeprefix("metadata.labels['").removesuffix("']"), "") if "labels" in path else fields[path]
    else:
        value = variable["value"]
        for other_name, other_value in variables.items():
            value = value.replace(f"$({other_name})", other_value)
    variables[variable["name"]] = value
# Older binaries have no health listener and would reject this setting.
if os.environ.get("WITHOUT_HEALTH"):
    variables.pop("OUTPOST_HEALTH__LISTEN", None)
for variable, value in variables.items():
    arguments += ["--env", f"{variable}={value}"]

volumes = {volume["name"]: volume for volume in template.get("volumes", [])}
for mount in container["volumeMounts"]:
    volume = volumes.get(mount["name"])
    mode = "ro" if mount.get("readOnly") else "rw"
    if volume is None:  # Provided by a volumeClaimTemplate.
        source = work / "data" / pod
        source.mkdir(parents=True, exist_ok=True)
        os.chown(source, 0, group)
        source.chmod(0o2775)
    else:
        source = work / "mounts" / pod / mount["name"]
        shutil.rmtree(source, ignore_errors=True)
        source.mkdir(parents=True)
        if config := volume.get("configMap"):
            for file, text in configs[config["name"]].items():
                (source / file).write_text(text)
                (source / file).chmod(0o644)
        else:
            secret = volume["secret"]
            secret_dir = work / "secret" / secret["secretName"]
            items = secret.get("items") or [{"key": file.name, "path": file.name} for file in secret_dir.iterdir()]
            for item in items:
                target = source / item["path"]
                shutil.copyfile(secret_dir / item["key"], target)
                os.chown(target, 0, group)
                target.chmod(secret["defaultMode"])
    arguments += ["--volume", f"{source}:{mount['mountPath']}:{mode}"]

context = template["securityContext"] | container["securityContext"]
arguments += ["--user", f"{context['runAsUser']}:{context['runAsGroup']}", "--group-add", str(group)]
if context["readOnlyRootFilesystem"]:
    arguments += ["--read-only", "--read-only-tmpfs=false"]
if not context["allowPrivilegeEscalation"]:
    arguments += ["--security-opt", "no-new-privileges"]
arguments += [f"--cap-drop={capability}" for capability in context["capabilities"]["drop"]]
arguments += ["--memory", container["resources"]["limits"]["memory"].replace("Mi", "m").replace("Gi", "g")]
if grace := template.get("terminationGracePeriodSeconds"):
    arguments += ["--stop-timeout", str(grace)]
print(*arguments, "", *container.get("args", []), sep="\n")
