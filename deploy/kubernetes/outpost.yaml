# Rendered by deploy/render.sh from the chart: change values.yaml, not this.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: outpost
      app.kubernetes.io/instance: shop
      outpost-member: "true"
  policyTypes: [Ingress]
  ingress:
    # Clients.
    - ports:
        - port: ingress
          protocol: TCP
    # Probes come from the machine, which no selector can name.
    - ports:
        - port: health
          protocol: TCP
    # Nodes.
    - ports:
        - port: cluster
          protocol: TCP
        - port: gossip
          protocol: UDP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: outpost
              app.kubernetes.io/instance: shop
              outpost-member: "true"
    # Operators, and the release's jobs.
    - ports:
        - port: admin
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: outpost
              app.kubernetes.io/instance: shop

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: node
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: outpost
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: node

---
# Only pods that say so themselves get its token.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
automountServiceAccountToken: false

---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-settings
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
data:
  outpost.toml: |
    # What the chart itself decides is in the pods' environment, which wins.

---
# Where clients connect: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    outpost-member: "true"
  ports:
    - name: ingress
      port: 7000
      targetPort: ingress
      protocol: TCP
      appProtocol: kubernetes.io/h2c

---
# Where nodes find each other, before they are ready too: they become ready only once they have met.
apiVersion: v1
kind: Service
metadata:
  name: shop-nodes
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: node
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: node
  ports:
    - name: cluster
      port: 7002
      targetPort: cluster
      protocol: TCP
    - name: gossip
      port: 7002
      targetPort: gossip
      protocol: UDP
    - name: admin
      port: 7001
      targetPort: admin
      protocol: TCP

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: node
spec:
  replicas: 3
  serviceName: shop-nodes
  # The nodes of a new cluster wait for each other, so they have to start together.
  podManagementPolicy: Parallel
  minReadySeconds: 20
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: outpost
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: outpost
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: node
        outpost-member: "true"
      annotations:
        kubectl.kubernetes.io/default-container: node
        checksum/settings: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
    spec:
      serviceAccountName: shop
      automountServiceAccountToken: false
      # Variables for each Service of the namespace, which a node would have to tell from settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 38
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node
          image: "registry.example.org/shop:0.1.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: OUTPOST_NODE__LABELS__ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: OUTPOST_CONFIG
              value: /etc/outpost/settings/outpost.toml
            - name: OUTPOST_NODE__NAME
              value: $(POD_NAME)
            - name: OUTPOST_NODE__DATA_DIR
              value: /var/lib/outpost
            - name: OUTPOST_NODE__STOP_TIMEOUT
              value: 20s
            - name: OUTPOST_CLUSTER__NAME
              value: "shop"
            - name: OUTPOST_CLUSTER__LISTEN
              value: "0.0.0.0:7002"
            - name: OUTPOST_CLUSTER__ADVERTISE
              value: "$(POD_IP):7002"
            - name: OUTPOST_CLUSTER__SEEDS
              value: '["shop-nodes:7002"]'
            - name: OUTPOST_CLUSTER__INITIAL_VOTERS
              value: '["shop-0","shop-1","shop-2"]'
            - name: OUTPOST_INGRESS__LISTEN
              value: "0.0.0.0:7000"
            - name: OUTPOST_INGRESS__ALLOW_PLAINTEXT
              value: "true"
            - name: OUTPOST_ADMIN__LISTEN
              value: "0.0.0.0:7001"
            - name: OUTPOST_HEALTH__LISTEN
              value: "0.0.0.0:7003"
            - name: OUTPOST_TRUST__CERTIFICATE
              value: /etc/outpost/trust/$(POD_NAME).pem
            - name: OUTPOST_TRUST__KEY
              value: /etc/outpost/trust/$(POD_NAME).key
            - name: OUTPOST_TRUST__CA
              value: /etc/outpost/trust/ca.pem
            - name: OUTPOST_TRUST__GOSSIP_KEYS
              value: /etc/outpost/gossip/gossip.keys
          ports:
            - name: ingress
              containerPort: 7000
              protocol: TCP
            - name: admin
              containerPort: 7001
              protocol: TCP
            - name: cluster
              containerPort: 7002
              protocol: TCP
            - name: gossip
              containerPort: 7002
              protocol: UDP
            - name: health
              containerPort: 7003
              protocol: TCP
          startupProbe:
            httpGet:
              path: /livez
              port: health
            failureThreshold: 60
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet:
              path: /livez
              port: health
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            failureThreshold: 2
            periodSeconds: 3
            timeoutSeconds: 3
          lifecycle:
            preStop:
              sleep:
                seconds: 3
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - name: settings
              mountPath: /etc/outpost/settings
              readOnly: true
            - name: data
              mountPath: /var/lib/outpost
            - name: trust
              mountPath: /etc/outpost/trust
              readOnly: true
            - name: gossip
              mountPath: /etc/outpost/gossip
              readOnly: true
      volumes:
        - name: settings
          configMap:
            name: shop-settings
        - name: trust
          secret:
            secretName: "shop-trust"
            defaultMode: 0440
        - name: gossip
          secret:
            secretName: "shop-trust"
            defaultMode: 0440
            items:
              - key: "gossip.keys"
                path: gossip.keys
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: outpost
              app.kubernetes.io/instance: shop
              app.kubernetes.io/component: node
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: outpost
              app.kubernetes.io/instance: shop
              app.kubernetes.io/component: node
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain
    whenDeleted: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: outpost
          app.kubernetes.io/instance: shop
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 1Gi
