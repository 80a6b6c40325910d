//! How much host memory the resources of `wasi:http` hold.

use std::any::Any;

use http::HeaderMap;
use mz_sink_sandbox::StoreData;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi_http::p2::bindings::http::types::{
    self, HostFields, HostOutgoingRequest as _, Method, Scheme,
};
use wasmtime_wasi_http::p2::body::{HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{
    HostFutureIncomingResponse, HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse,
};
use wasmtime_wasi_http::p2::{
    DEFAULT_OUTGOING_BODY_BUFFER_CHUNKS, DEFAULT_OUTGOING_BODY_CHUNK_SIZE, HeaderResult,
};
use wasmtime_wasi_http::{FieldMap, WasiHttpCtxView};

use super::view;
use crate::HttpClient;

/// The version that `wasmtime-wasi-http` defines.
const TYPES: &str = "wasi:http/types@0.2.12";

/// What a guest can write into a body before the request is sent. The buffer cannot be inspected.
const BODY_BUFFER: usize =
    (DEFAULT_OUTGOING_BODY_BUFFER_CHUNKS + 1) * DEFAULT_OUTGOING_BODY_CHUNK_SIZE;

/// About how many bytes a task or a channel takes.
const TASK: usize = 4 << 10;

/// About how many bytes a slot of a `HeaderMap` takes, with room to grow.
const SLOT: usize = 160;

/// wasmtime traps above this size. It is twice the limit, so that the client can refuse a request
/// with an error that names the setting.
pub(super) fn field_limit(client: &HttpClient) -> usize {
    client.header_bytes().saturating_mul(2)
}

/// The most that one call adds: full headers, or its share of the four calls that fill a body.
pub(super) fn max_growth(client: &HttpClient) -> usize {
    field_limit(client).saturating_mul(4).max(BODY_BUFFER / 4)
}

pub(super) fn weigh(resource: &dyn Any) -> usize {
    let buffer = |has_body: bool| if has_body { BODY_BUFFER } else { 0 };
    if let Some(fields) = resource.downcast_ref::<FieldMap>() {
        weigh_headers(fields)
    } else if let Some(request) = resource.downcast_ref::<HostOutgoingRequest>() {
        let method = match &request.method {
            Method::Other(method) => Some(method),
            _ => None,
        };
        let scheme = match &request.scheme {
            Some(Scheme::Other(scheme)) => Some(scheme),
            _ => None,
        };
        let authority = request.authority.as_ref();
        let path = request.path_with_query.as_ref();
        let strings = [method, scheme, authority, path].into_iter().flatten();
        strings.map(String::capacity).sum::<usize>()
            + weigh_headers(&request.headers)
            + buffer(request.body.is_some())
    } else if let Some(response) = resource.downcast_ref::<HostOutgoingResponse>() {
        weigh_headers(&response.headers) + buffer(response.body.is_some())
    } else if let Some(response) = resource.downcast_ref::<HostIncomingResponse>() {
        weigh_headers(&response.headers) + if response.body.is_some() { TASK } else { 0 }
    } else if let Some(future) = resource.downcast_ref::<HostFutureIncomingResponse>() {
        match future {
            HostFutureIncomingResponse::Consumed => 0,
            _ => TASK,
        }
    } else if resource.is::<HostOutgoingBody>() || resource.is::<HostIncomingBody>() {
        TASK
    } else {
        0
    }
}

pub(super) fn weigh_headers(headers: &HeaderMap) -> usize {
    let sizes = headers.iter().map(|(n, v)| n.as_str().len() + v.len());
    headers.capacity().max(headers.len()) * SLOT + sizes.sum::<usize>()
}

/// Replaces the functions that would escape the accounting:
///
/// - A `HeaderMap` keeps the slots of removed values, which [`weigh_headers`] cannot see, so it is
///   rebuilt.
/// - The strings of a request could exceed [`max_growth`], so long ones are refused.
pub(super) fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
    debug_assert!(
        (linker
            .instance(TYPES)?
            .func_wrap("[method]fields.set", |_, (): ()| Ok(())))
        .is_err(),
        "wasmtime-wasi-http no longer defines {TYPES}"
    );
    linker.allow_shadowing(true);
    let mut types = linker.instance(TYPES)?;
    types.func_wrap(
        "[method]fields.set",
        |store, (fields, name, values): (Resource<FieldMap>, String, Vec<Vec<u8>>)| {
            edit(store, &fields, |view, fields| {
                view.set(fields, name, values)
            })
        },
    )?;
    types.func_wrap(
        "[method]fields.delete",
        |store, (fields, name): (Resource<FieldMap>, String)| {
            edit(store, &fields, |view, fields| view.delete(fields, name))
        },
    )?;
    types.func_wrap(
        "[method]outgoing-request.set-method",
        |store, (request, method): (Resource<HostOutgoingRequest>, Method)| {
            let length = if let Method::Other(name) = &method {
                name.len()
            } else {
                0
            };
            bounded(store, length, |view| view.set_method(request, method))
        },
    )?;
    types.func_wrap(
        "[method]outgoing-request.set-authority",
        |store, (request, value): (Resource<HostOutgoingRequest>, Option<String>)| {
            let length = value.as_ref().map_or(0, String::len);
            bounded(store, length, |view| view.set_authority(request, value))
        },
    )?;
    types.func_wrap(
        "[method]outgoing-request.set-path-with-query",
        |store, (request, value): (Resource<HostOutgoingRequest>, Option<String>)| {
            let length = value.as_ref().map_or(0, String::len);
            bounded(store, length, |view| {
                view.set_path_with_query(request, value)
            })
        },
    )?;
    linker.allow_shadowing(false);
    Ok(())
}

fn bounded<T: StoreData>(
    mut store: StoreContextMut<'_, T>,
    length: usize,
    set: impl FnOnce(&mut WasiHttpCtxView<'_>) -> wasmtime::Result<Result<(), ()>>,
) -> wasmtime::Result<(Result<(), ()>,)> {
    if length > field_limit(store.data_mut().capability::<HttpClient>().0) {
        return Ok((Err(()),));
    }
    Ok((set(&mut view(store.data_mut()))?,))
}

fn edit<T: StoreData>(
    mut store: StoreContextMut<'_, T>,
    fields: &Resource<FieldMap>,
    change: impl FnOnce(&mut WasiHttpCtxView<'_>, Resource<FieldMap>) -> HeaderResult<()>,
) -> wasmtime::Result<(Result<(), types::HeaderError>,)> {
    let limit = field_limit(store.data_mut().capability::<HttpClient>().0);
    let mut view = view(store.data_mut());
    if let Err(error) = change(&mut view, Resource::new_borrow(fields.rep())) {
        return Ok((Err(error.downcast()?),));
    }
    let fields = view.table.get_mut(fields)?;
    *fields = FieldMap::new_immutable(view.hooks, HeaderMap::clone(fields));
    fields.set_mutable(limit);
    Ok((Ok(()),))
}
