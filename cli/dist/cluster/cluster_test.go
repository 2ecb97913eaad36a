// Package cluster validates the Helm chart, the Prometheus rules and the Grafana dashboard with the upstream tools
// and types. It is a separate module to keep those dependencies out of meshctl; `.ci/run release` runs it.
package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	pods "k8s.io/kubelet/pkg/apis/podresources/v1"
	strict "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// render decodes the chart as strictly as the API server, and returns the last object of each kind.
func render(t *testing.T, values string) map[string]any {
	objects := map[string]any{}
	for _, doc := range strings.Split(run(t, "helm", "template", "m", "chart", "--set", "image=idlemesh,"+values),
		"---\n")[1:] {
		var head struct{ APIVersion, Kind string }
		must(t, yaml.Unmarshal([]byte(doc), &head))
		objects[head.Kind] = map[string]any{"apps/v1 DaemonSet": &apps.DaemonSet{},
			"apps/v1 StatefulSet": &apps.StatefulSet{},
			"v1 Service":          &core.Service{}, "v1 ConfigMap": &core.ConfigMap{},
			"v1 Secret":                               &core.Secret{},
			"v1 ServiceAccount":                       &core.ServiceAccount{},
			"policy/v1 PodDisruptionBudget":           &policy.PodDisruptionBudget{},
			rbac.GroupName + "/v1 ClusterRole":        &rbac.ClusterRole{},
			rbac.GroupName + "/v1 ClusterRoleBinding": &rbac.ClusterRoleBinding{},
		}[head.APIVersion+" "+head.Kind]
		b, err := yaml.YAMLToJSONStrict([]byte(doc))
		must(t, err)
		if loose, err := strict.UnmarshalStrict(b, objects[head.Kind]); err != nil || loose != nil {
			t.Fatalf("%v %v in\n%s", err, loose, doc)
		}
	}
	return objects
}

func TestChart(t *testing.T) {
	const values = "provider.join=a:1#b,provider.devices={cuda:0,cuda:1},gateway.secret=s,gateway.storageClassName=fast"
	if got := render(t, values); len(got) != 9 {
		t.Errorf("%d kinds, want 9", len(got))
	}
}

// queries returns the Grafana dashboard's queries as a Prometheus rules file.
func queries(t *testing.T) string {
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(run(t, "cat", "grafana.json")), &board))
	rules := "groups:\n- name: board\n  rules:\n"
	for i, p := range board.Panels {
		rules += fmt.Sprintf("  - {record: panel%d, expr: %q}\n", i, p.Targets[0].Expr)
	}
	return rules
}

func TestRules(t *testing.T) {
	board := filepath.Join(t.TempDir(), "board.yaml")
	must(t, os.WriteFile(board, []byte(queries(t)), 0o600))
	t.Log(run(t, "promtool", "check", "rules", "rules.yaml", board))
	run(t, "promtool", "test", "rules", "rules_test.yaml")
	tests := run(t, "cat", "rules_test.yaml")
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(run(t, "cat", "rules.yaml"), -1) {
		if !strings.Contains(tests, "alertname: "+alert[1]+"\n") {
			t.Errorf("rules_test.yaml does not fire %s", alert[1])
		}
	}
}

// A fake implements the kubelet and the API server for one machine.
type fake struct {
	pods.UnimplementedPodResourcesListerServer
	container atomic.Pointer[pods.ContainerResources]
	cordoned  atomic.Bool
}

func (f *fake) List(context.Context, *pods.ListPodResourcesRequest) (*pods.ListPodResourcesResponse, error) {
	return &pods.ListPodResourcesResponse{PodResources: []*pods.PodResources{{Name: "web"},
		{
			Name: "train", Containers: []*pods.ContainerResources{
				{Name: "sidecar", CpuIds: []int64{1}}, f.container.Load(),
			},
		}}}, nil
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/api/v1/nodes/gpu-1" || r.Header.Get("Authorization") != "Bearer secret" {
		w.WriteHeader(http.StatusForbidden)
	}
	json.NewEncoder(w).Encode(core.Node{Spec: core.NodeSpec{Unschedulable: f.cordoned.Load()}})
}

// serve starts both servers, and creates the kubelet socket and service account files in dir.
func (f *fake) serve(t *testing.T, dir string) *grpc.Server {
	socket, err := net.Listen("unix", dir+"/kubelet.sock")
	must(t, err)
	kubelet, api := grpc.NewServer(), httptest.NewTLSServer(f)
	pods.RegisterPodResourcesListerServer(kubelet, f)
	go kubelet.Serve(socket)
	t.Cleanup(func() { kubelet.Stop(); api.Close() })
	host, port, _ := net.SplitHostPort(api.Listener.Addr().String())
	t.Setenv("KUBERNETES_SERVICE_HOST", host)
	t.Setenv("KUBERNETES_SERVICE_PORT", port)
	must(t, os.WriteFile(dir+"/token", []byte("secret"), 0o600))
	must(t, os.WriteFile(dir+"/ca.crt",
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: api.Certificate().Raw}), 0o600))
	return kubelet
}

func freeAddr(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	return l.Addr().String()
}

// start runs a pod's command with local paths and addresses, and returns its URL.
func start(t *testing.T, pod core.PodSpec, home string, replace ...string) string {
	addr := freeAddr(t)
	local := strings.NewReplacer(append(replace, "=:9117", "="+addr)...)
	cmd := exec.CommandContext(t.Context(), "meshctl",
		strings.Fields(local.Replace("--home "+home+" "+strings.Join(pod.Containers[0].Args, " ")))...)
	cmd.Stderr, cmd.Cancel = t.Output(), func() error { return cmd.Process.Signal(os.Interrupt) }
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	await(t, "http://"+addr+pod.Containers[0].ReadinessProbe.HTTPGet.Path, "^ok")
	return "http://" + addr
}

func await(t *testing.T, url, pattern string) (body []byte) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	for end := time.Now().Add(2 * time.Minute); !wanted.Match(body); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("no %s in %s", pattern, body)
		}
		if resp, err := http.Get(url); err == nil {
			body, _ = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
	}
	return body
}

// spin is a Wasm module whose _start loops forever.
const spin = "\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x02\x01\x00\x05\x03\x01\x00\x01" +
	"\x07\x13\x02\x06_start\x00\x00\x06memory\x02\x00\x0a\x09\x01\x07\x00\x03\x40\x0c\x00\x0b\x0b"

// TestPods runs the chart's commands against a fake kubelet.
func TestPods(t *testing.T) {
	dir, addr, f := t.TempDir(), freeAddr(t), &fake{}
	kubelet := f.serve(t, dir)
	t.Setenv("IDLEMESH_HOME", dir+"/operator")
	id := run(t, "meshctl", "mesh", "init", "--addr", addr, "--simulated", "-o", "name")
	chart := render(t,
		"gateway.secret=s,provider.devices={sim:t4},provider.drainSeconds=0,provider.policy.floor=0.01,provider.join="+
			addr+"#"+id)
	must(t, os.WriteFile(dir+"/policy.yaml", []byte(chart["ConfigMap"].(*core.ConfigMap).Data["policy.yaml"]), 0o600))
	must(t, os.WriteFile(dir+"/spin.wasm", []byte(spin), 0o600))
	run(t, "install", "-D", "-m", "400", "-t", dir+"/gateway", dir+"/operator/mesh.cbor", dir+"/operator/node.key",
		dir+"/operator/mesh.new")
	gateway := start(t, chart["StatefulSet"].(*apps.StatefulSet).Spec.Template.Spec, dir+"/gateway", "=:7117",
		"="+addr) + "/metrics"
	t.Setenv("IDLEMESH_JOIN", chart["Secret"].(*core.Secret).StringData["join"])
	provider := start(t, chart["DaemonSet"].(*apps.DaemonSet).Spec.Template.Spec, dir+"/provider",
		"=/policy", "="+dir, "=/pod-resources", "="+dir, "$(NODE)", "gpu-1 --kube-account="+dir) + "/metrics"
	is := func(state string, tasks int) []byte {
		t.Helper()
		return await(t, provider, fmt.Sprintf(`(?s)provider_leases %d.*state="%s"} 1`, tasks, state))
	}
	run(t, "meshctl", "account", "deposit", run(t, "meshctl", "key", "show", "-o", "name"), "1", "--external", "first")
	run(t, "meshctl", "submit", dir+"/spin.wasm", "--detach")
	for _, c := range []*pods.ContainerResources{
		{Devices: []*pods.ContainerDevices{{ResourceName: "nvidia.com/gpu", DeviceIds: []string{"GPU-1"}}}},
		{
			DynamicResources: []*pods.DynamicResource{
				{ClaimResources: []*pods.ClaimResource{{DriverName: "gpu.nvidia.com", DeviceName: "gpu-0"}}},
			},
		},
	} {
		is("free", 1)
		begin := time.Now()
		f.container.Store(c)
		is("reclaimed", 0)
		t.Logf("the pod has the device after %v", time.Since(begin))
		f.container.Store(nil)
	}
	is("free", 1)
	f.cordoned.Store(true)
	is("draining", 1)
	kubelet.Stop()
	metrics := string(is("reclaimed", 0)) + string(await(t, gateway, "gateway_jobs 1"))
	for _, name := range regexp.MustCompile(`idlemesh_\w+`).FindAllString(queries(t)+run(t, "cat", "rules.yaml"), -1) {
		if !strings.Contains(metrics, "\n"+name) && !strings.HasPrefix(name, "idlemesh_serve_") {
			t.Errorf("no node has %s", name)
		}
	}
}
