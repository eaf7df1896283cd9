#!/usr/bin/env bash
# openapi-python-client 0.29.1: the name of a `deepObject` query parameter is silently dropped.
#
# The client sends `?color=red` where OpenAPI specifies `?labels[color]=red`. The server either ignores this or mistakes
# it for a different parameter, so the label filter is lost. Omit such parameters from documents meant for this generator.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet --disable-pip-version-check openapi-python-client==0.29.1
cd "$folder"

cat >api.json <<'J'
{"openapi": "3.1.0", "info": {"title": "books", "version": "1"}, "paths": {"/books": {"get": {
  "operationId": "search",
  "parameters": [{"name": "labels", "in": "query", "style": "deepObject", "explode": true,
                  "schema": {"type": "object", "additionalProperties": {"type": "string"}}}],
  "responses": {"204": {"description": "Nothing."}}
}}}}
J
PATH=$folder/bin:$PATH openapi-python-client generate --path api.json --meta none --output-path books --fail-on-warning >/dev/null

bin/python - <<'P'
import httpx
from books import Client
from books.api.default import search
from books.models import SearchLabels

queries = []


def note(request):
    queries.append(request.url.query.decode())
    return httpx.Response(204)


client = Client("http://books", httpx_args={"transport": httpx.MockTransport(note)})
search.sync_detailed(client=client, labels=SearchLabels.from_dict({"color": "red"}))
print(f"openapi-python-client 0.29.1 sent the query `{queries[0]}`")
assert queries == ["color=red"]
P
