# Three nodes of the key-value service. Create the Secret `rxraft` first: see docs/operations/deployment.md.

# Gives each pod a stable name, such as rxraft-0.rxraft-peers.default.svc, which also works during an outage.
apiVersion: v1
kind: Service
metadata: { name: rxraft-peers }
spec:
  clusterIP: None
  # A pod becomes ready only after it has reached its peers, so its name must resolve earlier.
  publishNotReadyAddresses: true
  selector: { app: rxraft }
  ports:
    - { name: raft, port: 7101 }
    - { name: http, port: 8101 }
---
# Sends clients to the pods that are ready. Without a leader, none is.
apiVersion: v1
kind: Service
metadata: { name: rxraft }
spec:
  selector: { app: rxraft }
  ports:
    - { name: http, port: 8101 }
---
# Keeps a majority running while machines are drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: rxraft }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: rxraft }
---
# Only the nodes need the Raft port. Clients of every namespace may use the HTTP port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: rxraft }
spec:
  podSelector:
    matchLabels: { app: rxraft }
  ingress:
    - ports: [{ port: 7101 }]
      from: [{ podSelector: { matchLabels: { app: rxraft } } }]
    - ports: [{ port: 8101 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: rxraft }
spec:
  serviceName: rxraft-peers
  # This number doesn't change the membership, so use no autoscaler.
  replicas: 3
  # By default, the second pod starts when the first is ready. But no node is ready without the others.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  minReadySeconds: 5
  selector:
    matchLabels: { app: rxraft }
  template:
    metadata:
      labels: { app: rxraft }
    spec:
      terminationGracePeriodSeconds: 30
      shareProcessNamespace: true # as process 1, the node could not kill itself when its disk hangs
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: rxraft }
      containers:
        - name: rxraft
          image: rxraft:local
          args:
            - serve
            - --id=$(POD_NAME)
            # Use host names: a new pod has a new IP address, and members look the name up for each connection.
            # With the namespace in the names, clients in other namespaces can follow the members.
            - --peers=rxraft-0=rxraft-0.rxraft-peers.$(NAMESPACE).svc:7101/8101,rxraft-1=rxraft-1.rxraft-peers.$(NAMESPACE).svc:7101/8101,rxraft-2=rxraft-2.rxraft-peers.$(NAMESPACE).svc:7101/8101
            # The pod's own name may not resolve yet, or may still have the old IP address.
            - --listen=0.0.0.0:7101
            - --http=0.0.0.0:8101
            # Right if you trust the network between the pods, or a mesh encrypts it. Otherwise use --http-cert and --http-key.
            - --plain-http
            - --data=/data/node
            - --secret-file=/etc/rxraft/secret
            - --tokens=/etc/rxraft/tokens
            # A member refuses other host names with 403. Add that of your Ingress.
            - --allowed-hosts=rxraft,rxraft.$(NAMESPACE),rxraft.$(NAMESPACE).svc,rxraft.$(NAMESPACE).svc.cluster.local,$(POD_NAME).rxraft-peers,$(POD_NAME).rxraft-peers.$(NAMESPACE),$(POD_NAME).rxraft-peers.$(NAMESPACE).svc.cluster.local
          env:
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: RXRAFT_ENDPOINT, value: "$(POD_NAME).rxraft-peers.$(NAMESPACE).svc:8101" }
          ports:
            - { name: raft, containerPort: 7101 }
            - { name: http, containerPort: 8101 }
          # A node with a large state needs time to load its snapshot.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          # /healthz needs no leader. A restart doesn't help a node whose peers are down.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          # With /readyz, a rolling update stops the next pod only after this one has caught up.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          # No CPU limit: a throttled leader sends its heartbeats late.
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 1Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /etc/rxraft, readOnly: true }
      volumes:
        - { name: secrets, secret: { secretName: rxraft } }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 4Gi }
