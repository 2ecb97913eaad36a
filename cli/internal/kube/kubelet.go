package kube

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

const maxResponse = 16 << 20 // bytes

func kubeletClient(socket string) *http.Client {
	var grpc http.Protocols
	grpc.SetUnencryptedHTTP2(true)
	return &http.Client{Timeout: requestTimeout, Transport: &http.Transport{Protocols: &grpc,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}}}
}

// listPods returns an encoded ListPodResourcesResponse. It strips the gRPC frame header, a flag byte and a 4-byte
// length.
func listPods(c *http.Client) ([]byte, error) {
	const head = 5
	req, err := http.NewRequest("POST", "http://kubelet/v1.PodResourcesLister/List",
		bytes.NewReader(make([]byte, head)))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return nil, err
	}
	if resp.Trailer.Get("Grpc-Status") != "0" || len(b) < head || b[0] != 0 ||
		int(binary.BigEndian.Uint32(b[1:])) != len(b)-head {
		return nil, fmt.Errorf("list pod resources: %.200s",
			cmp.Or(resp.Trailer.Get("Grpc-Message"), resp.Header.Get("Grpc-Message"), resp.Status))
	}
	return b[head:], nil
}

// Field numbers of k8s.io/kubelet/pkg/apis/podresources/v1.
const (
	pods, containers                          = 1, 3
	devices, resourceName, deviceIDs          = 2, 1, 2
	dynamicResources, claims, claimDriverName = 5, 4, 2
)

// isAllocated reports whether a pod has been allocated the GPU. To be safe, it also counts NVIDIA devices that cannot
// be identified by UUID, such as MIG slices and dynamic claims.
func isAllocated(list []byte, uuid string) bool {
	nvidia := func(name []byte) bool {
		return bytes.HasPrefix(name, []byte("nvidia.com/gpu")) || bytes.HasPrefix(name, []byte("nvidia.com/mig")) ||
			string(name) == "gpu.nvidia.com"
	}
	for _, d := range fields(list, pods, containers, devices) {
		for _, id := range fields(d, deviceIDs) {
			id, _, _ = bytes.Cut(id, []byte("::")) // time-sliced replicas are named UUID::N
			unnamed := uuid == "" || !bytes.HasPrefix(id, []byte("GPU-"))
			if uuid != "" && string(id) == uuid || unnamed && slices.ContainsFunc(fields(d, resourceName), nvidia) {
				return true
			}
		}
	}
	return slices.ContainsFunc(fields(list, pods, containers, dynamicResources, claims, claimDriverName), nvidia)
}

// fields returns the strings or messages at a path of field numbers.
func fields(message []byte, path ...protowire.Number) (found [][]byte) {
	if len(path) == 0 {
		return [][]byte{message}
	}
	for {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return found
		}
		if number == path[0] && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(message)
			value, _ := protowire.ConsumeBytes(message[tag:])
			found = append(found, fields(value, path[1:]...)...)
		}
		message = message[size:]
	}
}
