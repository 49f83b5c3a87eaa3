#!/usr/bin/env bash
# Restarts the nodes whose pods differ from the StatefulSet, and returns when all are up to date and ready. You can interrupt it.
#
#   packaging/kubernetes/upgrade.sh [FLAGS OF KUBECTL]     for example: --namespace shop
#
# It evicts the pods, so the API server applies the PodDisruptionBudget: no node stops while another is not ready.
set -euo pipefail
FIELDS='{.metadata.namespace},{.metadata.generation},{.spec.replicas},{.status.observedGeneration},'
FIELDS+='{.status.updateRevision},{.status.updatedReplicas},{.status.readyReplicas}'
kubectl=(kubectl "$@")

# evict NAMESPACE POD
evict() {
    local answer eviction='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$2'"}}'
    answer=$("${kubectl[@]}" create --raw "/api/v1/namespaces/$1/pods/$2/eviction" --filename - <<<"$eviction" 2>&1) && return
    # The budget refuses with 429.
    [[ ! $answer =~ TooManyRequests|NotFound ]] || return 0
    echo "$answer" >&2
    exit 1
}

# Without the budget, all evictions would pass at once.
"${kubectl[@]}" get poddisruptionbudget plimsoll >/dev/null
for ((;;)); do
    status=$("${kubectl[@]}" get statefulset plimsoll --output "jsonpath=$FIELDS")
    IFS=, read -r namespace generation replicas observed revision updated ready <<<"$status"
    if ((observed == generation)); then
        progress="${updated:-0} of $replicas nodes are up to date, and ${ready:-0} are ready"
        [[ $progress == "${shown:-}" ]] || echo "$progress"
        shown=$progress
        ((updated != replicas || ready != replicas)) || exit 0
        outdated=$("${kubectl[@]}" get pods --selector "app.kubernetes.io/name=plimsoll,controller-revision-hash!=$revision" --output name)
        for pod in $outdated; do evict "$namespace" "${pod#pod/}"; done
    fi
    sleep 2
done
