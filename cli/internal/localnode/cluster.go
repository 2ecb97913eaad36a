package localnode

import (
	"net"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/kube"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
)

// ClusterFlags returns the Kubernetes flags that ReadCluster reads.
func ClusterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:  "kubelet",
			Usage: "Watch the kubelet's pod-resources `SOCKET` and release the device when a pod uses it",
		},
		&cli.StringFlag{
			Name:  "kube-node",
			Usage: "When running in a pod, accept no new tasks while the Kubernetes node `NAME` is cordoned",
		},
		&cli.StringFlag{Name: "kube-account", Value: "/var/run/secrets/kubernetes.io/serviceaccount", Hidden: true},
	}
}

// ReadCluster applies the --kubelet and --kube-node flags. If either is set, it extends the sensors, which detect
// other users of the devices, to watch Kubernetes too.
func ReadCluster(c *cli.Context, cfg *node.Config) error {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	k := kube.Config{Socket: c.String("kubelet"), Node: c.String("kube-node"),
		Account: c.String("kube-account"),
		API:     "https://" + net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT")), Log: cfg.Log}
	if k.Socket == "" && k.Node == "" {
		return nil
	}
	if k.Node != "" && host == "" {
		return term.Usage("", "node run: --kube-node works only in a pod, but KUBERNETES_SERVICE_HOST is not set")
	}
	if len(cfg.Devices) == 0 {
		return watchCluster(k, &cfg.Sensor)
	}
	for i := range cfg.Devices {
		k.UUID = cfg.Devices[i].UUID
		if err := watchCluster(k, &cfg.Devices[i].Sensor); err != nil {
			return err
		}
	}
	return nil
}

// watchCluster wraps a device's sensor, which may be nil, in one that also watches Kubernetes.
func watchCluster(k kube.Config, sensor *provider.Sensor) error {
	if gpu, is := (*sensor).(provider.GPUSensor); is && k.UUID == "" {
		// If the GPU's UUID cannot be read, a pod on any GPU is treated as using this GPU.
		all, _ := gpu.Sensors.Read(nil)
		for _, x := range all {
			if x.Index == gpu.Index {
				k.UUID = x.UUID
			}
		}
	}
	k.Card = *sensor
	s, err := kube.Open(k)
	if err != nil {
		return term.Usage("", "node run: --kube-node: %v", err)
	}
	*sensor = s
	return nil
}
