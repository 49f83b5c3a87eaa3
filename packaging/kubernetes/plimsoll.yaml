# Three nodes, without TLS for clients. It needs the Secret `plimsoll`; docs/operating/containers.md is the guide.

# For clients.
apiVersion: v1
kind: Service
metadata:
  name: plimsoll
spec:
  selector: { app.kubernetes.io/name: plimsoll }
  ports: [{ name: http, port: 7272, targetPort: http }, { name: amqp, port: 5672, targetPort: amqp }]
  # A dashboard's login holds on one node only.
  sessionAffinity: ClientIP
---
# Gives each pod its name.
apiVersion: v1
kind: Service
metadata:
  name: plimsoll-nodes
spec:
  clusterIP: None
  # A node is ready only after the others have called it by that name.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: plimsoll }
  ports: [{ name: cluster, port: 7274, targetPort: cluster }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: plimsoll
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: plimsoll }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: plimsoll
spec:
  serviceName: plimsoll-nodes
  replicas: 3
  # No node is ready alone, so none may wait for another to be.
  podManagementPolicy: Parallel
  # With that policy, a rolling update stops a ready pod while one with a lower number is down. So upgrade.sh restarts the pods.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app.kubernetes.io/name: plimsoll }
  template:
    metadata:
      labels: { app.kubernetes.io/name: plimsoll }
    spec:
      # A node serves on for cluster.stop_delay, and then finishes its requests. A disk that hangs adds 30 s.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # The links would be variables that begin with PLIMSOLL_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7272
        runAsGroup: 7272
        fsGroup: 7272
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two nodes on one machine would fail together. To try it with fewer than three machines, remove this.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: plimsoll }
      containers:
        - name: plimsoll
          # Replace it with the name under which you have pushed the image.
          image: plimsoll
          args:
            - serve
            - --data=/data
            - --listen=0.0.0.0:7272
            - --amqp=0.0.0.0:5672
            - --plain
            - --admin-token-file=/secrets/token
            - --cluster=0.0.0.0:7274
            - --secret-file=/secrets/secret
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: PLIMSOLL_CLUSTER__ADDRESS
              value: $(POD).plimsoll-nodes:7274
            - name: PLIMSOLL_CLUSTER__JOIN
              value: plimsoll-0.plimsoll-nodes:7274,plimsoll-1.plimsoll-nodes:7274,plimsoll-2.plimsoll-nodes:7274
            # This ConfigMap exists only during the first start.
            - name: PLIMSOLL_CLUSTER__BOOTSTRAP
              valueFrom: { configMapKeyRef: { name: plimsoll-bootstrap, key: bootstrap, optional: true } }
            # The names that clients use. Others get 421.
            - name: PLIMSOLL_BROKER__HOSTS
              value: plimsoll,plimsoll.$(NAMESPACE),plimsoll.$(NAMESPACE).svc,plimsoll.$(NAMESPACE).svc.cluster.local,$(POD).plimsoll-nodes
            # A load balancer must close an idle connection before the broker does. Many wait 60 s or 90 s.
            - name: PLIMSOLL_HTTP__IDLE_TIMEOUT
              value: 2m
          ports:
            - { name: http, containerPort: 7272 }
            - { name: amqp, containerPort: 5672 }
            - { name: cluster, containerPort: 7274 }
          # /healthz answers during a long recovery too, and without a majority. /readyz here would restart nodes that only wait.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          # A node is ready once it has caught up. Only then may an eviction, as in an upgrade, stop the next one.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            timeoutSeconds: 5
            periodSeconds: 5
          # The broker slows publishers before it reaches the limit.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: plimsoll, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
