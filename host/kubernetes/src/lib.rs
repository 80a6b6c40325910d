//! Kubernetes as the control plane of `serve`.
