# image is the Idlemesh image in your registry.
image: ""
imagePullSecrets: []

provider:
  # join is an invitation, or the mesh's ADDR#MESHID. If it is empty, no providers are deployed.
  join: ""
  # Each device gets a DaemonSet on the machines that match nodeSelector.
  devices: ["cuda:0"]
  # policy is the content of policy.yaml. Running nodes reload it.
  policy: {}
  # drainSeconds is how long running tasks may take to finish when the pod stops.
  drainSeconds: 90
  # dataDir is a host path. It holds the node's key, which controls its earnings.
  dataDir: /var/lib/idlemesh-pods
  kubeletDir: /var/lib/kubelet
  # This runtime exposes the GPUs. The pod requests none, so they stay schedulable for other pods.
  runtimeClassName: nvidia
  nodeSelector:
    nvidia.com/gpu.present: "true"
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  resources:
    requests: {cpu: 100m, memory: 512Mi}

gateway:
  # secret holds mesh.cbor, 0.key, 1.key and so on. If it is empty, no gateways are deployed.
  secret: ""
  # replicas is the number of nodes in the mesh file. Each is a gateway and a keeper.
  replicas: 3
  port: 7117
  # Each replica has a service of this type, for UDP and TCP.
  serviceType: LoadBalancer
  storage: 100Gi
  storageClassName: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
