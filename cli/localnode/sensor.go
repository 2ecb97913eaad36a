package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/term"
	"idlemesh/gpu/cuda"
	"idlemesh/gpu/nvml"
	"idlemesh/gpu/simgpu"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// SensorOf returns what watches a device: the card's own sensors, or a simulated card's
// simulated owner. Nil is nothing.
func SensorOf(device, owner string, log *slog.Logger) (provider.Sensor, error) {
	kind, _, _ := strings.Cut(device, ":")
	switch {
	case owner != "" && kind != "sim":
		return nil, term.Usage("", "node run: --owner: only a simulated device has a simulated owner: use it with --device sim:MODEL")
	case owner != "":
		o, err := simgpu.ParseOwner(owner, time.Now())
		if err != nil {
			return nil, term.Usage("", "node run: --owner: %v", err)
		}
		log.Warn("the owner of this device is simulated", "works", o.Works, "every", o.Every)
		return provider.Card{Sensors: o}, nil
	}
	n, isCard := CardNumber(device)
	if !isCard {
		return nil, nil
	}
	s, err := nvml.Open("")
	if err != nil {
		log.Warn("the card has no sensors: your own work does not take it back, only meshctl node pause", "err", err)
		return nil, nil
	}
	s.Worker = sandbox.IsWorker
	return provider.Card{Sensors: s, Index: n}, nil // for as long as this process lives
}

// CardNumber reads cuda:N.
func CardNumber(device string) (n int, ok bool) {
	which, ok := strings.CutPrefix(device, "cuda:")
	n, err := strconv.Atoi(which)
	return n, ok && err == nil
}

// FindCard returns the card that works of those that want names: auto or cuda:N.
func FindCard(ctx context.Context, want string) (string, error) {
	paths, err := Paths(ctx)
	if err != nil {
		return "", err
	}
	var why error
	for _, p := range paths {
		switch meant := p.Device == "cuda" || p.Device == want || want == "auto" && p.Device != "cpu"; {
		case meant && p.Opens:
			return p.Device, nil
		case meant && (why == nil || TooOld(why)):
			why = errors.New(p.Why)
		}
	}
	return "", cmp.Or(why, errors.New("there is no such card"))
}

// TooOld reports whether a worker said of a card what no further try will change.
func TooOld(why error) bool { return strings.Contains(why.Error(), cuda.ErrOld.Error()) }

// CountCards is how many NVIDIA cards this machine has, whether they work or not: as their
// driver says, else as the PCI bus does.
func CountCards() (n int) {
	if found, err := Cards(); err == nil && len(found) > 0 {
		return len(found)
	}
	devices, _ := filepath.Glob("/sys/bus/pci/devices/*")
	for _, d := range devices {
		vendor, _ := os.ReadFile(d + "/vendor")
		class, _ := os.ReadFile(d + "/class")
		if string(vendor) == "0x10de\n" && strings.HasPrefix(string(class), "0x03") { // NVIDIA, display controller
			n++
		}
	}
	return n
}

// Paths lists the ways that workers may run kernels, the best first.
func Paths(ctx context.Context) ([]frame.Path, error) {
	return sandbox.NewPool(sandbox.Config{Log: slog.New(slog.DiscardHandler), Device: "cpu"}).Paths(ctx)
}

// Cards says which NVIDIA cards this machine has, in words.
func Cards() (found []string, err error) {
	s, err := nvml.Open("")
	if err != nil {
		return nil, err
	}
	all, err := s.Read(nil)
	for _, x := range all {
		found = append(found, card(x))
	}
	return found, errors.Join(err, s.Close())
}

// card is one card in words; what its driver cannot tell is left out.
func card(x nvml.Sample) string {
	text := x.Model
	if x.Memory > 0 {
		text += " " + humanize.Size(uint64(x.Memory))
	}
	if x.Celsius != nvml.Unknown {
		text += fmt.Sprintf(", %d °C", x.Celsius)
	}
	if x.Foreign > 0 {
		text += fmt.Sprintf(", %d processes", x.Foreign)
	}
	if x.MIG == 1 {
		text += ", in MIG mode"
	}
	if x.ECC > 0 {
		text += fmt.Sprintf(", %d ECC errors", x.ECC)
	}
	if len(x.Throttle) > 0 {
		text += ", slowed down: " + strings.Join(x.Throttle, ", ")
	}
	return text
}
