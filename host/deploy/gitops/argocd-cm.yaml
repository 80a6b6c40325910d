# Health checks for Argo CD. Merge them into its ConfigMap:
#   kubectl patch configmap argocd-cm -n argocd --patch-file host/deploy/gitops/argocd-cm.yaml
data:
  resource.customizations.health.sink.materialize.com_Sink: &check |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return { status = "Progressing", message = "Waiting for a pod to report on this spec" }
    end
    local health = { status = "Progressing", message = "" }
    for _, condition in ipairs(status.conditions or {}) do
      local message = condition.reason
      if condition.message ~= nil and condition.message ~= "" then
        message = message .. ": " .. condition.message
      end
      if condition.type == "Stalled" and condition.status == "True" then
        return { status = "Degraded", message = message }
      end
      if condition.type == "Ready" then
        health.message = message
        if condition.status == "True" then
          health.status = "Healthy"
        elseif condition.reason == "Paused" then
          health.status = "Suspended"
        end
      end
    end
    return health
  resource.customizations.health.sink.materialize.com_SinkTenant: *check
