# An example: workers for the queue `mail`, which KEDA scales. docs/operating/containers.md is the guide.

apiVersion: apps/v1
kind: Deployment
metadata:
  name: mail-workers
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: mail-workers }
  template:
    metadata:
      labels: { app.kubernetes.io/name: mail-workers }
    spec:
      # More than --grace, with time to give the unfinished jobs back.
      terminationGracePeriodSeconds: 40
      automountServiceAccountToken: false
      # The links would be variables that begin with PLIMSOLL_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: worker
          # Replace it with your application's image, and shop.tasks with your module.
          image: shop
          command: [plimsoll-worker, shop.tasks, --queue=mail, --processes=4, --grace=25, --max-memory=384MiB, "--health=0.0.0.0:8080"]
          env:
            - { name: PLIMSOLL_URL, value: "http://plimsoll:7272" }
            - name: PLIMSOLL_TOKEN
              valueFrom: { secretKeyRef: { name: mail-workers, key: token } }
          # It passes while the broker is away, because a restart would not help then.
          livenessProbe:
            httpGet: { path: /healthz, port: 8080 }
            timeoutSeconds: 5
            failureThreshold: 6
          # A child is replaced only after its job, so leave room above --processes times --max-memory.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: mail-workers
spec:
  scaleTargetRef: { name: mail-workers }
  # A throttle that only the workers declare ends with the last of them.
  minReplicaCount: 1
  maxReplicaCount: 20
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus.monitoring:9090
        # Not the ready jobs: more workers do not help those that wait for a throttle or a key.
        query: sum(plimsoll_queue_messages_startable{queue="mail"}) + sum(plimsoll_queue_in_flight{queue="mail"})
        # The jobs for each pod, as in --processes.
        threshold: "4"
        # Without metrics the number of pods stays as it is.
        ignoreNullValues: "false"
