"""Exercises OpenSearch or Elasticsearch with its official Python client.

PRODUCT=opensearch or PRODUCT=elasticsearch; URL is the emulator or a real server, with a user and
password if it needs them. Indices have a random prefix and are deleted at the end.
"""

import os
import secrets
import time

PRODUCT, URL = os.environ["PRODUCT"], os.environ["URL"]
PREFIX = f"conformance-{secrets.token_hex(6)}-"

if PRODUCT == "opensearch":
    from opensearchpy import OpenSearch as Client
    from opensearchpy import TransportError as ApiError
    from opensearchpy.helpers import streaming_bulk
else:
    from elasticsearch import ApiError
    from elasticsearch import Elasticsearch as Client
    from elasticsearch.helpers import streaming_bulk

client = Client([URL], verify_certs=False, ssl_show_warn=False, max_retries=0)
ROWS = {
    "dynamic": "strict",
    "properties": {
        "key": {"type": "keyword"},
        "count": {"type": "long"},
        "deleted": {"type": "boolean"},
    },
}


def index(name, mappings=ROWS, aliases=None, **settings):
    settings = {"number_of_replicas": 0, **settings}
    body = {"settings": {"index": settings}, "mappings": mappings, "aliases": aliases or {}}
    client.indices.create(index=PREFIX + name, body=body)
    return PREFIX + name


def refused(status, kind, call):
    """The error of a call: its status, and a type that is somewhere in it."""
    try:
        call()
    except ApiError as error:
        found = getattr(error, "status_code", None) or error.meta.status
        info = str(getattr(error, "info", "")) + str(getattr(error, "body", ""))
        assert found == status, (found, info)
        assert kind in info, (kind, info)
        return
    raise AssertionError(f"expected {status} {kind}")


def bulk(target, documents, **parameters):
    """Writes documents with external versions, and returns the status and error type of each."""
    actions = [
        {"_index": target, "_id": id, "version": version, "version_type": "external", **more}
        for id, version, more in documents
    ]
    found = []
    for _, item in streaming_bulk(client, actions, raise_on_error=False, **parameters):
        (item,) = item.values()
        found.append((item["status"], item.get("error", {}).get("type")))
    return found


def ids(target, **search):
    hits = client.search(index=target, body={"size": 100, **search})["hits"]["hits"]
    return sorted(hit["_id"] for hit in hits)


def only_newer_versions_replace_a_document():
    rows = index("versions")
    conflict = (409, "version_conflict_engine_exception")
    put = [("1", version, {"_source": {"key": str(version)}}) for version in (5, 5, 4, 6)]
    assert bulk(rows, put) == [(201, None), conflict, conflict, (200, None)]
    assert client.get(index=rows, id="1")["_version"] == 6
    delete = [("1", 6, {"_op_type": "delete"}), ("1", 7, {"_op_type": "delete"})]
    assert bulk(rows, delete) == [conflict, (200, None)]
    late = [("1", 7, {"_source": {"key": "late"}})]
    assert bulk(rows, late) == [conflict]


def the_version_of_a_deleted_document_is_forgotten():
    rows = index("forgotten", gc_deletes="100ms")
    assert bulk(rows, [("1", 9, {"_source": {"key": "a"}})]) == [(201, None)]
    assert bulk(rows, [("1", 10, {"_op_type": "delete"})]) == [(200, None)]
    # A real server forgets it at a refresh, when its clock has moved on.
    for _ in range(40):
        time.sleep(0.2)
        client.indices.refresh(index=rows)
        if bulk(rows, [("1", 5, {"_source": {"key": "late"}})]) == [(201, None)]:
            return
    raise AssertionError("the version is still known")


def items_of_a_request_fail_alone():
    rows = index("items")
    found = bulk(
        rows,
        [
            ("good", 1, {"_source": {"key": "a", "count": 2**53 + 1}}),
            ("number", 1, {"_source": {"count": "many"}}),
            ("range", 1, {"_source": {"count": 2**64}}),
            ("unknown", 1, {"_source": {"other": 1}}),
            ("long", 1, {"_source": {"key": "x" * 32767}}),
            ("longest", 1, {"_source": {"key": "x" * 32766}}),
        ],
    )
    assert [status for status, _ in found] == [201, 400, 400, 400, 400, 201], found
    assert found[3][1] == "strict_dynamic_mapping_exception", found
    assert client.get(index=rows, id="good")["_source"]["count"] == 2**53 + 1
    too_long = [("x" * 513, 1, {"_source": {"key": "a"}})]
    refused(400, "action_request_validation_exception", lambda: bulk(rows, too_long))


def each_type_of_field_has_its_values():
    types = {
        "integer": {"type": "integer"},
        "long": {"type": "long"},
        "unsigned": {"type": "unsigned_long"},
        "float": {"type": "float"},
        "scaled": {"type": "scaled_float", "scaling_factor": 100},
        "boolean": {"type": "boolean"},
        "date": {"type": "date"},
        "nanos": {"type": "date_nanos"},
        "keyword": {"type": "keyword"},
    }
    rows = index("values", mappings={"dynamic": "strict", "properties": types})
    accepted = [
        *(("integer", value) for value in (1.5, "1.5", "", "1e3", [1, 2], None)),
        *(("unsigned", value) for value in (2**64 - 1, str(2**64 - 1))),
        *(("float", value) for value in (3.4028235e38, "-3.4028235e38", 1e-50, "")),
        ("scaled", 1e300),
        *(("boolean", value) for value in (True, "true", "")),
        *(("date", value) for value in (5, "0001-01-01T00:00:00Z", "9999-12-31", [5, "2024-03-02"])),
        *(("nanos", value) for value in ("1970-01-01", "2262-04-11T23:47:16.854775807Z")),
        *(("keyword", value) for value in (5, True)),
    ]
    refused = [
        *(("integer", value) for value in ("many", 3 * 10**9, {"a": 1})),
        ("long", 1e300),
        *(("unsigned", value) for value in (-1, 2**64)),
        *(("float", value) for value in (3.4028236e38, "NaN", "Infinity")),
        ("scaled", "NaN"),
        ("boolean", "yes"),
        *(("date", value) for value in ("", "10000-01-01", "2024-03-02 01:00:00")),
        *(("nanos", value) for value in ("1969-12-31T23:59:59Z", "2262-04-12")),
        ("keyword", {"a": 1}),
    ]
    for values, expected in ((accepted, 201), (refused, 400)):
        documents = [(n, 1, {"_source": {field: value}}) for n, (field, value) in enumerate(values)]
        found = zip(values, bulk(rows, documents, refresh=True))
        other = [(value, status) for value, (status, _) in found if status != expected]
        assert not other, other
        bulk(rows, [(n, 2, {"_op_type": "delete"}) for n in range(len(values))])


def the_id_and_the_routing_of_an_item_can_be_numbers():
    rows = index("numbers")
    assert bulk(rows, [(7, 1, {"routing": 3, "_source": {"key": "a"}})], refresh=True) == [(201, None)]
    (hit,) = client.search(index=rows, body={"query": {"ids": {"values": ["7"]}}})["hits"]["hits"]
    assert (hit["_id"], hit["_routing"]) == ("7", "3"), hit


def an_index_keeps_the_notes_of_its_creator():
    rows = index("notes", mappings={"_meta": {"owner": {"id": "a"}}, **ROWS}, hidden=True)
    assert client.indices.get_mapping(index=rows)[rows]["mappings"]["_meta"] == {"owner": {"id": "a"}}
    client.indices.put_mapping(index=rows, body={"properties": {"more": {"type": "long"}}})
    everywhere = {"expand_wildcards": "all", "filter_path": "*.mappings._meta.owner"}
    found = client.indices.get_mapping(index=PREFIX + "*", **everywhere)
    assert dict(found) == {rows: {"mappings": {"_meta": {"owner": {"id": "a"}}}}}, found


def a_document_is_replaced_by_compare_and_set():
    rows = index("swap", mappings={"dynamic": False})
    write = {"index": rows, "id": "a"}
    first = client.index(**write, body={"text": "A"}, op_type="create")
    conflict = "version_conflict_engine_exception"
    refused(409, conflict, lambda: client.index(**write, body={"text": "B"}, op_type="create"))
    read = client.get(**write)
    known = {"if_seq_no": read["_seq_no"], "if_primary_term": read["_primary_term"]}
    assert known["if_seq_no"] == first["_seq_no"]
    client.index(**write, body={"text": "B"}, **known)
    refused(409, conflict, lambda: client.index(**write, body={"text": "C"}, **known))
    refused(409, conflict, lambda: client.delete(**write, **known))
    assert client.get(**write)["_source"] == {"text": "B"}
    missing = {"index": rows, "id": "b", **known}
    refused(409, conflict, lambda: client.index(**missing, body={"text": "C"}))


def an_alias_has_one_index_for_writes():
    first, second, alias = index("alias-1"), index("alias-2"), PREFIX + "alias"
    live = {"term": {"deleted": False}}

    def move(to, *former):
        removals = [{"remove": {"index": name, "alias": alias}} for name in former]
        add = {"index": to, "alias": alias, "filter": live, "is_write_index": True}
        client.indices.update_aliases(body={"actions": [*removals, {"add": add}]})

    def holders():
        return sorted(client.indices.get_alias(name=alias))

    refused(404, "missing", holders)
    move(first)
    documents = [("1", 1, {"_source": {"deleted": False}}), ("2", 1, {"_source": {"deleted": True}})]
    bulk(first, documents, refresh=True)
    assert ids(first) == ["1", "2"]
    assert ids(alias) == ["1"]
    # Somebody who does not know the former index changes nothing.
    refused(500, "more than one write index", lambda: move(second))
    refused(500, "more than one write index", lambda: move(second, second))
    assert holders() == [first]
    move(second, first)
    assert holders() == [second]
    refused(400, "invalid_index_name_exception", lambda: index("alias"))


def an_alias_that_is_required_is_not_created():
    target = PREFIX + "required"
    put = [("1", 1, {"_source": {"key": "a"}})]
    missing = [(404, "index_not_found_exception")]
    assert bulk(target, put, require_alias=True) == missing
    assert not client.indices.exists(index=target)
    rows = index("required-1", aliases={target: {"is_hidden": True}}, hidden=True)
    assert bulk(target, put, require_alias=True) == [(201, None)]
    assert bulk(rows, put, require_alias=True) == missing


def a_deletion_creates_no_index_if_it_has_no_version():
    document = {"index": PREFIX + "never", "id": "1"}
    refused(404, "index_not_found_exception", lambda: client.delete(**document))
    assert not client.indices.exists(index=document["index"])
    versioned = {**document, "version": 1, "version_type": "external"}
    refused(404, "not_found", lambda: client.delete(**versioned))
    assert client.indices.exists(index=document["index"])


def a_search_sees_what_was_refreshed():
    rows = index("refresh", refresh_interval="-1")
    assert bulk(rows, [("1", 1, {"_source": {"key": "a"}})]) == [(201, None)]
    assert ids(rows) == []
    assert client.get(index=rows, id="1")["_source"] == {"key": "a"}
    client.indices.refresh(index=rows)
    assert ids(rows) == ["1"]


def open_pit(target):
    if PRODUCT == "opensearch":
        return client.create_pit(index=target, params={"keep_alive": "1m"})["pit_id"]
    return client.open_point_in_time(index=target, keep_alive="1m")["id"]


def close_pit(pit):
    if PRODUCT == "opensearch":
        client.delete_pit(body={"pit_id": [pit]})
    else:
        client.close_point_in_time(id=pit)


def a_point_in_time_does_not_change():
    rows = index("pit")
    put = [(str(n), 1, {"_source": {"key": f"k{n}", "count": n}}) for n in range(5)]
    bulk(rows, put, refresh=True)
    pit = open_pit(rows)
    bulk(rows, [("0", 2, {"_op_type": "delete"}), ("9", 1, {"_source": {"key": "k9"}})], refresh=True)
    found, after = [], {}
    while True:
        search = {
            "size": 2,
            "pit": {"id": pit, "keep_alive": "1m"},
            "sort": [{"key": "asc"}],
            "query": {"range": {"count": {"gte": 0}}},
            "_source": ["count"],
            **after,
        }
        hits = client.search(body=search)["hits"]["hits"]
        if not hits:
            break
        found += [hit["_source"]["count"] for hit in hits]
        after = {"search_after": hits[-1]["sort"]}
    assert found == [0, 1, 2, 3, 4], found
    close_pit(pit)


def a_point_in_time_of_an_alias_has_its_filter():
    live = {"filter": {"bool": {"must_not": {"exists": {"field": "deleted"}}}}}
    rows = index("pit-alias", aliases={PREFIX + "live": live})
    put = [("1", 1, {"_source": {"key": "a"}}), ("2", 1, {"_source": {"deleted": True}})]
    bulk(rows, put, refresh=True)
    pit = open_pit(PREFIX + "live")
    hits = client.search(body={"pit": {"id": pit, "keep_alive": "1m"}})["hits"]["hits"]
    assert [hit["_id"] for hit in hits] == ["1"]
    close_pit(pit)


def blocked_and_closed_indices_refuse_writes():
    rows = index("blocked")
    put = [("1", 1, {"_source": {"key": "a"}})]
    for block, statuses in (("read_only_allow_delete", (403, 429)), ("write", (403,))):
        client.indices.put_settings(index=rows, body={f"index.blocks.{block}": True})
        ((status, kind),) = bulk(rows, put)
        assert status in statuses and kind == "cluster_block_exception", (status, kind)
        client.indices.put_settings(index=rows, body={f"index.blocks.{block}": None})
    client.indices.close(index=rows)
    assert bulk(rows, put) == [(400, "index_closed_exception")]
    client.indices.open(index=rows)
    assert bulk(rows, put) == [(201, None)]


def an_index_has_limits_and_keeps_its_types():
    illegal = "illegal_argument_exception"
    fields = {"properties": {name: {"type": "keyword"} for name in "abc"}}
    limit = {"mapping": {"total_fields": {"limit": 2}}}
    refused(400, illegal, lambda: index("limit", mappings=fields, **limit))
    refused(400, "invalid_index_name_exception", lambda: index("Upper"))
    rows = index("types")
    same, other = ({"properties": {"key": {"type": kind}}} for kind in ("keyword", "long"))
    client.indices.put_mapping(index=rows, body=same)
    refused(400, illegal, lambda: client.indices.put_mapping(index=rows, body=other))
    refused(400, "resource_already_exists_exception", lambda: index("types"))


def a_query_deletes_no_document_that_has_changed():
    rows = index("sweep", refresh_interval="-1")
    deleted = [(str(n), 1, {"_source": {"deleted": True}}) for n in range(3)]
    bulk(rows, deleted, refresh=True)
    bulk(rows, [("1", 2, {"_source": {"deleted": False}})])
    query = {"query": {"bool": {"filter": [{"term": {"deleted": True}}]}}}
    found = client.delete_by_query(index=rows, body=query, conflicts="proceed", refresh=True)
    assert (found["deleted"], found["version_conflicts"]) == (2, 1), found
    assert ids(rows) == ["1"]


CHECKS = [
    only_newer_versions_replace_a_document,
    the_version_of_a_deleted_document_is_forgotten,
    items_of_a_request_fail_alone,
    each_type_of_field_has_its_values,
    the_id_and_the_routing_of_an_item_can_be_numbers,
    an_index_keeps_the_notes_of_its_creator,
    a_document_is_replaced_by_compare_and_set,
    an_alias_has_one_index_for_writes,
    an_alias_that_is_required_is_not_created,
    a_deletion_creates_no_index_if_it_has_no_version,
    a_search_sees_what_was_refreshed,
    a_point_in_time_does_not_change,
    a_point_in_time_of_an_alias_has_its_filter,
    blocked_and_closed_indices_refuse_writes,
    an_index_has_limits_and_keeps_its_types,
    a_query_deletes_no_document_that_has_changed,
]

try:
    for check in CHECKS:
        check()
        print("ok", check.__name__)
finally:
    for name in client.indices.get(index=PREFIX + "*", expand_wildcards="all"):
        client.indices.delete(index=name)
