# Not yet run on a real Kubernetes: checked by its schema, and its configuration run by three gateways on one machine.
#
#   kubectl apply -f kubernetes.yaml
#   kubectl wait --for condition=Ready pod/gateways-0
#   kubectl exec gateways-0 -- sensorctl token gateway --uses 2 | kubectl create secret generic gateways-join --from-file token=/dev/stdin
#   kubectl exec gateways-0 -- sensorctl status
#
# gateways-0 founds a closed cluster. The others are restarted until the secret exists, and then join.
# The image is made by tools/package/image.
apiVersion: v1
kind: Service
metadata: {name: gateways, labels: {app: sensorctl}}
spec:
  clusterIP: None
  # Gateways find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: sensorctl}
  ports:
    - {name: peers, port: 7401}
    - {name: api, port: 7501}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: gateways}
data:
  # A file for each gateway. Name and address come from the environment below.
  gateways-0.toml: |
    [node]
    listen = "0.0.0.0:7401"
    api = "0.0.0.0:7501"
    data_dir = "/var/lib/sensorctl"

    [[sources]]
    kind = "system"
  gateways-1.toml: &joining |
    [node]
    listen = "0.0.0.0:7401"
    api = "0.0.0.0:7501"
    data_dir = "/var/lib/sensorctl"

    [access]
    token = "/var/lib/sensorctl-join/token"

    [[sources]]
    kind = "system"
  gateways-2.toml: *joining
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: gateways}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: sensorctl}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: gateways}
spec:
  serviceName: gateways
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: {matchLabels: {app: sensorctl}}
  template:
    metadata: {labels: {app: sensorctl}}
    spec:
      # Its variables would be taken for settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: sensorctl:0.4.0
          env:
            - {name: SENSORCTL_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: SENSORCTL_NODE_ADVERTISE, value: "$(SENSORCTL_NODE_ID).gateways:7401"}
          ports:
            - {name: peers, containerPort: 7401}
            - {name: api, containerPort: 7501}
          readinessProbe: {httpGet: {path: /readyz, port: api}, periodSeconds: 2}
          # Of this gateway alone: the death of one restarts no other.
          livenessProbe: {httpGet: {path: /livez, port: api}, periodSeconds: 10, failureThreshold: 6}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sensorctl}
            - {name: config, mountPath: /etc/sensorctl/gateway.toml, subPathExpr: "$(SENSORCTL_NODE_ID).toml"}
            - {name: join, mountPath: /var/lib/sensorctl-join}
      volumes:
        - {name: config, configMap: {name: gateways}}
        - {name: join, secret: {secretName: gateways-join, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
