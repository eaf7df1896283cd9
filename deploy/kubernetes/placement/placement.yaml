# Rendered by deploy/render.sh from the chart: change values.yaml, not this.
---
# For the pods of this release that ask the admin API.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-contexts
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
data:
  contexts.toml: |
    current = "release"

    [contexts.release]
    node = "shop-nodes:7001"
    certificate = "/etc/outpost/operator/deploy.pem"
    key = "/etc/outpost/operator/deploy.key"
    ca = "/etc/outpost/operator/ca.pem"

---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-placement
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
data:
  placement.json: |
    {
      "module": {
        "catalog": {
          "kind": "replicated",
          "replicas": 3,
          "spread": "zone"
        }
      }
    }

---
# Applies the placement once the nodes answer. What is in force already changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: shop-placement
  labels:
    app.kubernetes.io/name: outpost
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: placement
spec:
  backoffLimit: 20
  activeDeadlineSeconds: 280
  podFailurePolicy:
    rules:
      # The cluster refuses the document, or the tool its arguments: another attempt would end the same way.
      - action: FailJob
        onExitCodes:
          containerName: apply
          operator: In
          values: [2]
  template:
    metadata:
      labels:
        app.kubernetes.io/name: outpost
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: placement
    spec:
      serviceAccountName: shop
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      restartPolicy: Never
      containers:
        - name: apply
          image: "registry.example.org/outpost:0.1.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: OUTPOST_CONTEXTS
              value: /etc/outpost/contexts/contexts.toml
          args:
            - placement
            - apply
            - /etc/outpost/placement/placement.json
            - --timeout=120s
            - --author=deploy
            - --reason=kubectl apply
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 64Mi
            requests:
              cpu: 10m
              memory: 16Mi
          volumeMounts:
            - name: contexts
              mountPath: /etc/outpost/contexts
              readOnly: true
            - name: operator
              mountPath: /etc/outpost/operator
              readOnly: true
            - name: placement
              mountPath: /etc/outpost/placement
              readOnly: true
      volumes:
        - name: contexts
          configMap:
            name: shop-contexts
        - name: operator
          secret:
            secretName: "shop-deploy"
            defaultMode: 0440
        - name: placement
          configMap:
            name: shop-placement
