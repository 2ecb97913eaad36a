// Package kube lets a provider share a machine with Kubernetes: a pod that is given the device
// takes it back, and a cordon drains the node.
//
// It makes one call to the kubelet and one to the API server, by net/http. Their own libraries would
// be much of meshctl; cli/dist/cluster tests against those.
package kube

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"idlemesh/mesh/policy"
	"idlemesh/mesh/provider"
)

const (
	answerTime  = time.Second     // of kubelet and API server
	blindFor    = 2 * time.Second // that tasks go on while the kubelet is silent
	cordonEvery = 5 * time.Second
)

// Config shapes a Sensor.
type Config struct {
	Socket string          // the kubelet's, for pod resources; empty is none
	Card   provider.Sensor // nil is none
	UUID   string          // of the card; without it every NVIDIA device counts as this one
	// Node is this machine's name, API the server's URL and Account the folder of the pod's service
	// account. Without a Node cordons are not seen.
	Node, API, Account string
	Log                *slog.Logger
}

// A Sensor adds the cluster to what a card's sensor shows.
type Sensor struct {
	cfg          Config
	kubelet, api *http.Client
	given        bool      // the device, to a pod
	heard, asked time.Time // of the kubelet; of the API server
	cordoned     bool
	apiDown      bool
}

// Open returns a sensor, which has asked nobody yet.
func Open(c Config) (s *Sensor, err error) {
	c.Log = cmp.Or(c.Log, slog.Default())
	s = &Sensor{cfg: c, kubelet: kubeletClient(c.Socket)}
	if c.Node != "" {
		s.api, err = apiClient(c.Account)
	}
	return s, err
}

// Read implements provider.Sensor.
func (s *Sensor) Read(ours []int) (sight policy.Sight, err error) {
	sight = policy.Sight{Processes: policy.Unknown, Load: policy.Unknown, Celsius: policy.Unknown, Watts: policy.Unknown}
	if s.cfg.Card != nil {
		sight, err = s.cfg.Card.Read(ours)
	}
	if s.cfg.Node != "" && s.isCordoned() {
		sight.Cordoned = "its Kubernetes node is cordoned"
	}
	if s.cfg.Socket != "" {
		sight.Taken = s.taken()
	}
	return sight, err
}

// taken counts a silent kubelet as a pod: one could not have the device in time.
func (s *Sensor) taken() string {
	pods, err := listPods(s.kubelet)
	if err == nil {
		s.given, s.heard = given(pods, s.cfg.UUID), time.Now()
	}
	switch {
	case time.Since(s.heard) > blindFor:
		return fmt.Sprintf("the kubelet does not answer: %v", err)
	case s.given:
		return "a pod has the device" // everybody may ask a node why, so not which
	}
	return ""
}

// isCordoned keeps the last answer while the API server gives none.
func (s *Sensor) isCordoned() bool {
	if time.Since(s.asked) >= cordonEvery {
		is, err := s.unschedulable()
		if err == nil {
			s.cordoned = is
		} else if !s.apiDown {
			s.cfg.Log.Warn("a cordon would not be seen", "err", err)
		}
		s.asked, s.apiDown = time.Now(), err != nil
	}
	return s.cordoned
}
