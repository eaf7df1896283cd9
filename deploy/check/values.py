"""Checks that values.yaml, values.schema.json and the chart's README list the same set of values.

Usage: values.py CHART
"""

import json
import re
import sys
from pathlib import Path

import yaml

chart = Path(sys.argv[1])
values = yaml.safe_load((chart / "values.yaml").read_text())
schema = json.loads((chart / "values.schema.json").read_text())


def value_paths(value, schema, path=""):
    """Yields the dotted path of each value that the chart defines, without descending into free-form maps."""
    schema = resolve(schema)
    if isinstance(value, dict) and schema.get("additionalProperties") is False:
        for key, child in value.items():
            yield from value_paths(child, schema["properties"].get(key, {}), f"{path}.{key}" if path else key)
    else:
        yield path


def resolve(schema):
    name = schema.get("$ref", "").removeprefix("#/definitions/")
    return globals()["schema"]["definitions"][name] if name else schema


def schema_paths(schema, path=""):
    schema = resolve(schema)
    if schema.get("additionalProperties") is False:
        for key, child in schema["properties"].items():
            yield from schema_paths(child, f"{path}.{key}" if path else key)
    else:
        yield path


errors = []
in_values = set(value_paths(values, schema))
# These paths are not required to have a default. They are either set by a parent chart or part of an object that is
# passed through as a whole.
exempt = re.compile(r"^global$|(^|\.)resources\.|^updateStrategy\.rollingUpdate|^placement\.document|^imagePullSecrets")
all_paths = in_values | set(schema_paths(schema))
in_schema = {path for path in schema_paths(schema) if not exempt.search(path)}
in_values = {path for path in in_values if not exempt.search(path)}
errors += [f"{path} is in values.yaml but missing from values.schema.json" for path in sorted(in_values - in_schema)]
errors += [f"{path} is in values.schema.json but missing from values.yaml" for path in sorted(in_schema - in_values)]

rows = set(re.findall(r"^\| `([^`]+)`", (chart / "README.md").read_text(), re.MULTILINE))
covered = lambda path: any(path == row or path.startswith(f"{row}.") for row in rows)
errors += [f"{path} is not documented in README.md" for path in sorted(in_values) if not covered(path)]
known = all_paths | {path.rsplit(".", depth)[0] for path in all_paths for depth in range(1, 4)}
errors += [f"README.md documents unknown value {row}" for row in sorted(rows) if row not in known]
if errors:
    sys.exit("\n".join(errors))
