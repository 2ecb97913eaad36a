package localnode

import (
	"net"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/term"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/kube"
)

// ClusterFlags are those that ReadCluster reads.
func ClusterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "kubelet", Usage: "give the device back when the kubelet's pod-resources `SOCKET` says that a pod has it"},
		&cli.StringFlag{Name: "kube-node", Usage: "in a pod, drain while the Kubernetes node `NAME` is cordoned"},
		&cli.StringFlag{Name: "kube-account", Value: "/var/run/secrets/kubernetes.io/serviceaccount", Hidden: true},
	}
}

// ReadCluster lets a node's sensor watch Kubernetes too, if the flags say so.
func ReadCluster(c *cli.Context, cfg *node.Config) error {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	k := kube.Config{Socket: c.String("kubelet"), Card: cfg.Sensor, Node: c.String("kube-node"), Account: c.String("kube-account"),
		API: "https://" + net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT")), Log: cfg.Log}
	if k.Socket == "" && k.Node == "" {
		return nil
	}
	if k.Node != "" && host == "" {
		return term.Usage("", "node run: --kube-node works in a pod, and KUBERNETES_SERVICE_HOST is not set")
	}
	if card, is := cfg.Sensor.(provider.Card); is {
		all, _ := card.Sensors.Read(nil) // without a UUID every card counts
		for _, x := range all {
			if x.Index == card.Index {
				k.UUID = x.UUID
			}
		}
	}
	s, err := kube.Open(k)
	if err != nil {
		return term.Usage("", "node run: --kube-node: %v", err)
	}
	cfg.Sensor = s
	return nil
}
