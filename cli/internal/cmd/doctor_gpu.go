package cmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/device/nvml"
	"idlemesh/mesh/provider/policy"
	"idlemesh/sandbox/frame"
)

// The gpu check reports which devices will run kernels and why others were skipped. Each NVIDIA GPU is tried in a
// worker that is confined like a tenant's. If there are several, each also gets a finding in h.gpus.
func (h *health) gpu() finding {
	paths, foreignPIDs, err := localnode.Inspect(h.ctx)
	if err != nil {
		return warn("", "unknown: could not start a worker (%v)", err)
	}
	for i, p := range paths {
		if p.Denied != "" {
			paths[i].Why += " (the sandbox denied these system calls of the driver: " + p.Denied + ")"
		}
	}
	f := h.describeGPUs(paths)
	if foreignPIDs && !h.isDedicated(paths) {
		return warn("if nothing else uses the GPU, set dedicated: true in the policy; "+
			"otherwise start the container with --pid=host",
			"%s; the node would stop its own tasks as your work, because the driver reports the host's process IDs", f.Found)
	}
	return f
}

// isDedicated reports whether the home's policy says of every NVIDIA GPU that nothing else uses it.
func (h *health) isDedicated(paths []frame.Path) bool {
	if h.home == "" {
		return false
	}
	text, err := term.ReadFileLimit(localnode.PolicyFile(h.home), localnode.MaxSmall)
	p, errParse := policy.Parse(text)
	return err == nil && errParse == nil && !slices.ContainsFunc(paths, func(gpu frame.Path) bool {
		return localnode.IsCUDA(gpu.Device) && !p.For(gpu.Device, gpu.UUID).Presence.Dedicated
	})
}

func (h *health) describeGPUs(paths []frame.Path) finding {
	samples, err := localnode.SampleGPUs()
	gpus := slices.DeleteFunc(slices.Clone(paths), func(p frame.Path) bool { return !localnode.IsCUDA(p.Device) })
	if len(gpus) > 1 {
		return h.severalGPUs(gpus, samples)
	}
	used := describePaths(paths)
	switch {
	case !strings.HasPrefix(used, "kernels run on cuda") && localnode.CountGPUs() > 0:
		return warn(driverRemedy, "this machine has an NVIDIA GPU, but %s", used)
	case errors.Is(err, nvml.ErrNoDriver) && len(gpus) == 0:
		return ok("%s; no NVIDIA driver found", used)
	case err != nil && len(gpus) == 0:
		return warn("run nvidia-smi for details", "%s; the NVIDIA driver does not respond: %v", used, err)
	case len(gpus) == 0:
		return ok("%s; the NVIDIA driver reports no GPUs", used)
	}
	return watchedGPU(used, gpus[0], samples)
}

const driverRemedy = "check that nvidia-smi works; after a reboot, run: sudo nvidia-modprobe -u -c 0"

func describePaths(paths []frame.Path) string {
	used, others := "none", ""
	for _, p := range paths {
		switch {
		case !p.Opens:
			others += fmt.Sprintf("; skipped %s: %s", p.Device, p.Why)
		case used == "none":
			used = fmt.Sprintf("kernels run on %s, %s", p.Device, p.Why)
		}
	}
	return used + others + "; sim:MODEL devices are simulated"
}

func (h *health) severalGPUs(gpus []frame.Path, samples []nvml.Sample) finding {
	var working []string
	for _, p := range gpus {
		f := warn(driverRemedy, "%s", p.Why)
		if p.Opens {
			f, working = watchedGPU(strings.TrimSuffix(p.Why+", "+p.UUID, ", "), p, samples), append(working, p.Device)
		} else if localnode.TooOld(errors.New(p.Why)) {
			f.Remedy = "none; the node leaves this GPU out"
		}
		f.Check = p.Device
		h.gpus = append(h.gpus, f)
	}
	if len(working) == 0 {
		return warn(driverRemedy, "this machine has %d NVIDIA GPUs, but none works", len(gpus))
	}
	return ok("kernels run on %d of %d GPUs: %s", len(working), len(gpus), strings.Join(working, ", "))
}

// watchedGPU completes the finding of a working GPU with its sensors, and warns if they cannot detect the owner.
func watchedGPU(found string, p frame.Path, samples []nvml.Sample) finding {
	const instead = "set windows or reclaim-on in the policy, or run meshctl node pause before your own work"
	index, _ := localnode.GPUIndex(p.Device)
	i := slices.IndexFunc(samples, func(x nvml.Sample) bool {
		return p.UUID != "" && x.UUID == p.UUID || p.UUID == "" && x.Index == index
	})
	if i < 0 {
		return warn("check that nvidia-smi lists it; meanwhile, "+instead,
			"%s; your own work will not reclaim %s, because NVML does not report it", found, p.Device)
	}
	found += "; sensors: " + localnode.DescribeGPU(samples[i])
	why := samples[i].OwnerUndetectable()
	if why == "" {
		return ok("%s", found)
	}
	remedy := "under WSL2, run the Windows build of meshctl instead; otherwise " + instead
	if samples[i].MIG == 1 {
		remedy = "under Kubernetes, use node run --kubelet; otherwise " + instead
	}
	return warn(remedy, "%s; your own work will not reclaim %s, because %s", found, p.Device, why)
}
