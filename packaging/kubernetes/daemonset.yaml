apiVersion: v1
kind: Namespace
metadata:
  name: mcpp
  labels:
    # The baseline and restricted levels forbid hostPath volumes.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: mcpp }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: mcpp }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [list, watch] }
  - { apiGroups: [apps], resources: [deployments, statefulsets, daemonsets], verbs: [list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: mcpp }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mcpp }
subjects: [ { kind: ServiceAccount, name: mcpp } ]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: { name: mcpp }
value: 1000000
description: Keeps mcpp on a full node.
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: mcpp
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: mcpp }
  template:
    metadata:
      labels: { app.kubernetes.io/name: mcpp }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9598" }
    spec:
      serviceAccountName: mcpp
      priorityClassName: mcpp
      # A Service named mcpp would set MCPP_PORT, and mcpp reads MCPP_* as flags.
      enableServiceLinks: false
      nodeSelector: { kubernetes.io/os: linux }
      tolerations: [ { operator: Exists } ]
      # mcpp drains for 20 s.
      terminationGracePeriodSeconds: 30
      containers:
        - name: mcpp
          image: mcpp
          env:
            - { name: MCPP_API, value: "[::]:9600" }   # IPv4 and IPv6
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
          envFrom:
            - configMapRef: { name: mcpp-env }
            - secretRef: { name: mcpp, optional: true }
          ports:
            - { name: api, containerPort: 9600 }
            - { name: tool-metrics, containerPort: 9598 }
          livenessProbe: { httpGet: { path: /healthz, port: api }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: api }, timeoutSeconds: 5 }
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { cpu: "1", memory: 256Mi }
          securityContext:
            # Root owns the log files and the data directory, so this user needs no capability.
            runAsUser: 0
            runAsGroup: 0
            capabilities: { drop: [ALL] }
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: pipeline, mountPath: /etc/mcpp, readOnly: true }
            - { name: logs, mountPath: /var/log/pods, readOnly: true }
            - { name: data, mountPath: /var/lib/mcpp }
      volumes:
        - { name: pipeline, configMap: { name: mcpp-pipeline } }
        - { name: logs, hostPath: { path: /var/log/pods, type: Directory } }
        # Positions, spool and dead letters outlive the pod.
        - { name: data, hostPath: { path: /var/lib/mcpp-kubernetes, type: DirectoryOrCreate } }
