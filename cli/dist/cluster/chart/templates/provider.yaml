{{- if not (or .Values.provider.join .Values.gateway.secret) }}{{ fail "set provider.join, gateway.secret, or both" }}{{ end }}
{{- with $p := .Values.provider }}{{ if $p.join }}
{{- $name := printf "%s-provider" $.Release.Name }}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data:
  policy.yaml: {{ toYaml $p.policy | quote }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
stringData: {join: {{ $p.join | quote }}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $.Release.Namespace }}-{{ $name }}}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $.Release.Namespace }}-{{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $.Release.Namespace }}-{{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace | quote }}}]
{{- range $device := $p.devices }}
{{- $part := printf "provider-%s" (replace ":" "-" $device) }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: {{ $.Release.Name }}-{{ $part }}}
spec:
  selector:
    matchLabels: {{- include "labels" (list $ $part) | nindent 6 }}
  template:
    metadata: {{- include "metadata" (list $ $part) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      hostPID: true # The GPU driver reports host PIDs.
      {{- with $p.runtimeClassName }}
      runtimeClassName: {{ . }}
      {{- end }}
      nodeSelector: {{ toJson $p.nodeSelector }}
      tolerations: {{ toJson $p.tolerations }}
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      terminationGracePeriodSeconds: {{ add $p.drainSeconds 20 }}
      containers:
        - {{- include "container" $ | nindent 10 }}
          args:
            - node
            - run
            - --provider
            - --device={{ $device }}
            - --policy=/policy/policy.yaml
            - --drain={{ $p.drainSeconds }}s
            - --kubelet=/pod-resources/kubelet.sock
            - --kube-node=$(NODE)
            - --http=:9117
            - --public-metrics
          env:
            - {name: NVIDIA_VISIBLE_DEVICES, value: all}
            - {name: IDLEMESH_JOIN, valueFrom: {secretKeyRef: {name: {{ $name }}, key: join}}}
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson $p.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: policy, mountPath: /policy}
            - {name: pod-resources, mountPath: /pod-resources, readOnly: true}
      volumes:
        - {name: data, hostPath: {path: "{{ $p.dataDir }}/{{ $.Release.Name }}-{{ $part }}", type: DirectoryOrCreate}}
        - {name: tmp, emptyDir: {}}
        - {name: policy, configMap: {name: {{ $name }}}}
        # The directory is mounted, because the kubelet recreates its socket when it restarts.
        - {name: pod-resources, hostPath: {path: "{{ $p.kubeletDir }}/pod-resources", type: Directory}}
{{- end }}
{{- end }}{{ end }}
