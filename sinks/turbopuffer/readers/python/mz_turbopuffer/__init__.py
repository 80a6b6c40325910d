"""Searches what the turbopuffer sink of mz-wasm-sink writes, through the official client."""

import base64
import hashlib
import json
import re
import time
from collections.abc import Generator, Mapping
from typing import Any, NamedTuple, TypeVar, Unpack, cast
from uuid import UUID

from turbopuffer import AsyncTurbopuffer, NotFoundError, Turbopuffer
from turbopuffer.types import NamespaceMultiQueryParams, NamespaceQueryParams, Row
from turbopuffer.types.namespace_multi_query_response import Result

__all__ = ["AsyncReader", "Reader", "ReaderError", "Tenant", "tenant_digest"]

Tenant = str | int | UUID
_T = TypeVar("_T")

_MAX_ID_BYTES = 64
_MAX_ATTEMPTS = 5
_CHANGING = "the sink keeps switching to new snapshots; try again"


class ReaderError(Exception):
    """`code` is `not-ready`, `wrong-layout`, `invalid-tenant`, `no-namespace` or `changing`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class _Snapshot(NamedTuple):
    name: str
    has_tenants: bool
    tenant_type: str
    expires_at: float


class _Request(NamedTuple):
    """A call of a method of the client's namespace."""

    namespace: str
    method: str
    params: Mapping[str, Any]


# Yields requests, and is sent their responses, or None for a 404.
_Steps = Generator[_Request, Any, _T]


def tenant_digest(tenant: Tenant, tenant_type: str = "text") -> str:
    """Returns the suffix of a tenant's namespace. The type is text, char, integer or uuid."""
    if isinstance(tenant, bool) or not isinstance(tenant, Tenant):
        raise TypeError("a tenant must be a str, an int or a UUID")
    if isinstance(tenant, int):
        tenant = int(tenant)  # `str` of an enum member would be its name.
    return _sha256(_canonical(tenant if isinstance(tenant, str) else str(tenant), tenant_type))[:32]


def _canonical(text: str, tenant_type: str) -> str:
    """Spells a value as the sink does. Any other spelling would look like an empty tenant."""
    if tenant_type == "text":
        return text
    if tenant_type == "char":
        return text.rstrip(" ")
    if tenant_type == "integer" and re.fullmatch(r"[+-]?[0-9]{1,64}", text):
        return str(int(text))
    digits = re.sub(r"[{}-]", "", text)
    if tenant_type == "uuid" and re.fullmatch(r"[0-9a-fA-F]{32}", digits):
        return str(UUID(digits))
    raise ReaderError("invalid-tenant", f"`tenant` is not a valid {tenant_type}")


class Reader:
    """Queries the live documents of one view. Threads can share it.

    `view` is required if the sink has several. Keep `cache_seconds` below its `retired_grace`.
    """

    def __init__(
        self,
        client: Turbopuffer,
        *,
        control_namespace: str,
        sink_id: str,
        view: str | None = None,
        cache_seconds: float = 60,
    ) -> None:
        if isinstance(client, AsyncTurbopuffer):
            raise TypeError("use `AsyncReader` with an `AsyncTurbopuffer`")
        self._client = client
        self._resolver = _Resolver(control_namespace, sink_id, view, cache_seconds)

    # mypy can unpack the parameters only where the client is installed.
    def query(
        self,
        tenant: Tenant | None = None,
        **params: Unpack[NamespaceQueryParams],  # type: ignore[misc, unused-ignore]
    ) -> Result:
        """Takes the arguments of `Namespace.query`, and returns its rows or aggregations."""
        return self._run(self._resolver.query(tenant, params))

    def multi_query(
        self,
        tenant: Tenant | None = None,
        **params: Unpack[NamespaceMultiQueryParams],  # type: ignore[misc, unused-ignore]
    ) -> list[Result]:
        """Takes the arguments of `Namespace.multi_query`, and returns its results."""
        return self._run(self._resolver.multi_query(tenant, params))

    def _run(self, steps: _Steps[_T]) -> _T:
        response = None
        while True:
            try:
                namespace, method, params = steps.send(response)
            except StopIteration as done:
                return cast(_T, done.value)
            try:
                response = getattr(self._client.namespace(namespace), method)(**params)
            except NotFoundError:
                response = None


class AsyncReader:
    """A `Reader` for `AsyncTurbopuffer`. Tasks can share it."""

    def __init__(
        self,
        client: AsyncTurbopuffer,
        *,
        control_namespace: str,
        sink_id: str,
        view: str | None = None,
        cache_seconds: float = 60,
    ) -> None:
        if isinstance(client, Turbopuffer):
            raise TypeError("use `Reader` with a `Turbopuffer`")
        self._client = client
        self._resolver = _Resolver(control_namespace, sink_id, view, cache_seconds)

    async def query(
        self,
        tenant: Tenant | None = None,
        **params: Unpack[NamespaceQueryParams],  # type: ignore[misc, unused-ignore]
    ) -> Result:
        """See `Reader.query`."""
        return await self._run(self._resolver.query(tenant, params))

    async def multi_query(
        self,
        tenant: Tenant | None = None,
        **params: Unpack[NamespaceMultiQueryParams],  # type: ignore[misc, unused-ignore]
    ) -> list[Result]:
        """See `Reader.multi_query`."""
        return await self._run(self._resolver.multi_query(tenant, params))

    async def _run(self, steps: _Steps[_T]) -> _T:
        response = None
        while True:
            try:
                namespace, method, params = steps.send(response)
            except StopIteration as done:
                return cast(_T, done.value)
            try:
                response = await getattr(self._client.namespace(namespace), method)(**params)
            except NotFoundError:
                response = None


class _Resolver:
    """Decides which requests a query needs. It does no I/O, so that both readers can use it."""

    def __init__(self, control: str, sink_id: str, view: str | None, cache_seconds: float) -> None:
        self._control = control
        self._sink_id = sink_id
        self._view = view
        suffix = "" if view is None else "-" + re.sub(r"[^A-Za-z0-9_.-]", "-", view)
        self._pointer = f"active{suffix}"
        self._cache_seconds = cache_seconds
        self._snapshot: _Snapshot | None = None

    def query(self, tenant: Tenant | None, params: Mapping[str, Any]) -> _Steps[Result]:
        found = yield from self._request(tenant, "query", _live(params))
        if found is None:
            return _empty(params)
        result = Result()
        result.rows, result.aggregations = found.rows, found.aggregations
        result.aggregation_groups = found.aggregation_groups
        return result

    def multi_query(self, tenant: Tenant | None, params: Mapping[str, Any]) -> _Steps[list[Result]]:
        queries = [_live(query) for query in params["queries"]]
        request = {**params, "queries": queries, "namespace": None}
        found = yield from self._request(tenant, "multi_query", request)
        if found is None:
            return [_empty({})] if params.get("rerank_by") else [_empty(it) for it in queries]
        return list(found.results)

    def _request(self, tenant: Tenant | None, method: str, params: dict[str, Any]) -> _Steps[Any]:
        """Returns None for a tenant that has no namespace."""
        must_exist = None
        for _ in range(_MAX_ATTEMPTS):
            snapshot = yield from self._active(has_tenants=tenant is not None)
            active = snapshot.name
            digest = "" if tenant is None else tenant_digest(tenant, snapshot.tenant_type)
            name = f"{active}-{digest}" if digest else active
            found = yield _Request(name, method, params)
            if found is not None:
                return found
            # One query reads them all, because a replaced snapshot loses its registrations.
            control, header, registration = yield from self._documents(active, digest)
            if self._active_name(control) != active:
                self._snapshot = None
            elif getattr(header, "template", None) and not getattr(registration, "created", False):
                return None
            elif must_exist == name:
                raise ReaderError("no-namespace", f"namespace `{name}` was deleted")
            else:
                # The sink may have created it since the request.
                must_exist = name
        raise ReaderError("changing", _CHANGING)

    def _active(self, has_tenants: bool) -> _Steps[_Snapshot]:
        cached, now = self._snapshot, time.monotonic()
        if cached and now < cached.expires_at and cached.has_tenants == has_tenants:
            return cached
        name = ""
        for _ in range(_MAX_ATTEMPTS):
            control, header, _registration = yield from self._documents(name, "")
            active = self._active_name(control)
            if not isinstance(active, str):
                raise ReaderError(
                    "not-ready",
                    f"sink `{self._sink_id}` has no `{self._pointer}` namespace: wait for its "
                    "first snapshot, or check `control_namespace`, `sink_id` and `view`",
                )
            if active != name and getattr(control, "has_tenants", False):
                name = active
                continue
            if has_tenants != (header is not None):
                advice = "one namespace: omit" if has_tenants else "a namespace per tenant: pass"
                raise ReaderError("wrong-layout", f"sink `{self._sink_id}` has {advice} `tenant`")
            tenant_type = getattr(header, "tenant_type", "text")
            snapshot = _Snapshot(active, has_tenants, tenant_type, now + self._cache_seconds)
            self._snapshot = snapshot
            return snapshot
        raise ReaderError("changing", _CHANGING)

    def _active_name(self, control: Row | None) -> object:
        """A sink with one view has only `active`, and its checkpoint names that view."""
        name = getattr(control, self._pointer, None)
        if name is None and _view_names(getattr(control, "checkpoint", "")) == [self._view]:
            return getattr(control, "active", None)
        return name

    def _documents(self, snapshot: str, digest: str) -> _Steps[list[Row | None]]:
        """The control documents of the sink, of a snapshot, and of a tenant in that snapshot."""
        sink, prefix = _sha256(self._sink_id)[:20], _sha256(snapshot)[:20]
        ids = [_control_id(self._sink_id), f"snapshot/{sink}/{prefix}", f"tenant/{prefix}/{digest}"]
        query = {
            "rank_by": ("id", "asc"),
            "filters": ("id", "In", ids),
            "limit": len(ids),
            "include_attributes": True,
        }
        found = yield _Request(self._control, "query", query)
        by_id = {row.id: row for row in getattr(found, "rows", None) or []}
        return [by_id.get(it) for it in ids]


def _view_names(checkpoint: str) -> list[str]:
    try:
        return [view["name"] for view in json.loads(checkpoint)["views"]]
    except (ValueError, KeyError, TypeError):
        return []


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _control_id(sink_id: str) -> str:
    if len(sink_id.encode()) <= _MAX_ID_BYTES and not sink_id.startswith("sha256:"):
        return sink_id
    digest = base64.urlsafe_b64encode(bytes.fromhex(_sha256(sink_id)))
    return "sha256:" + digest.decode().rstrip("=")


def _live(query: Mapping[str, Any]) -> dict[str, Any]:
    """Hides tombstones, and drops a `namespace`, which would override that of the tenant."""
    live, filters = ("deleted", "Eq", False), query.get("filters")
    kept = {name: value for name, value in query.items() if name != "namespace"}
    return {**kept, "filters": ("And", [live, filters]) if filters else live}


def _empty(query: Mapping[str, Any]) -> Result:
    if query.get("group_by"):
        return Result(aggregation_groups=[])
    if query.get("aggregate_by"):
        # The service omits the other aggregates if there are no values.
        totals = [
            label for label, (name, *_) in query["aggregate_by"].items() if name in ("Count", "Sum")
        ]
        return Result(aggregations=dict.fromkeys(totals, 0))
    return Result(rows=[])
