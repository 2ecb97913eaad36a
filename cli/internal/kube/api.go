package kube

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

func apiClient(account string) (*http.Client, error) {
	pem, err := os.ReadFile(filepath.Join(account, "ca.crt"))
	if err != nil {
		return nil, fmt.Errorf("the pod's service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &http.Client{
		Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}},
	}, nil
}

// The unschedulable method asks the API server whether the Kubernetes node is cordoned, and accepts a cached answer.
// It rereads the service account token on every call, because the kubelet rotates the token.
func (s *Sensor) unschedulable() (bool, error) {
	token, errToken := os.ReadFile(filepath.Join(s.cfg.Account, "token"))
	req, err := http.NewRequest("GET", s.cfg.API+"/api/v1/nodes/"+url.PathEscape(s.cfg.Node)+"?resourceVersion=0", nil)
	if err := cmp.Or(errToken, err); err != nil {
		return false, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := s.api.Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return false, fmt.Errorf("get node %s: %s", s.cfg.Node, resp.Status)
	}
	var node struct{ Spec struct{ Unschedulable bool } }
	err = json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&node)
	return node.Spec.Unschedulable, err
}
