package nvml

import "slices"

// A gpuProcess is a process that was using a GPU at the last sample.
type gpuProcess struct {
	memory uint64 // bytes; zero if the driver does not report it
	worker bool   // whether it is an Idlemesh worker
}

// processes fills in the fields of x that describe other processes on the GPU. Some drivers report only the total
// utilization. In that case, the total is attributed to other processes if no Idlemesh worker is using the GPU.
func (s *Sensor) processes(x *Sample, d device, ours []int) {
	running, ret := d.computeProcesses()
	if ret != success {
		x.Foreign, x.ForeignLoad, x.Available = Unknown, Unknown, 0
		return
	}
	before, now := s.procs[x.key()], map[int]gpuProcess{}
	workers, settled, accounted := slices.Clone(ours), 0, x.Available > 0
	for _, p := range running {
		pid := int(p.pid)
		was, known := before[pid]
		// Keep the earlier classification, because the driver still lists a process briefly after it exits, and by
		// then s.Worker no longer recognizes it.
		is := gpuProcess{worker: was.worker || s.Worker != nil && s.Worker(pid)}
		if p.memory != notAvailable {
			is.memory = p.memory
		}
		now[pid] = is
		if slices.Contains(ours, pid) {
			x.Available += is.memory
			if p.memory == notAvailable {
				accounted = false
			}
			continue
		}
		x.Held += is.memory
		if is.worker {
			workers = append(workers, pid)
			continue
		}
		x.Foreign++
		if known && is.memory <= was.memory {
			settled++
		}
	}
	s.procs[x.key()] = now
	if !accounted {
		x.Available = 0
	}
	x.Held += s.graphicsMemory(d, now)
	switch load, ok := s.foreignUtilization(x.key(), d, workers); {
	case ok:
		x.ForeignLoad, x.Settled = load, settled
	case len(running) > x.Foreign:
		x.ForeignLoad = Unknown
	default:
		x.ForeignLoad = x.Load
	}
}

// ComputePIDs returns the process IDs under which the driver lists the compute processes of all GPUs. In a container
// with its own PID namespace, many drivers use the IDs of the host.
func (s *Sensor) ComputePIDs() (pids []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, _ := s.lib.deviceCount()
	for i := range n {
		if d, ret := s.lib.deviceByIndex(i); ret == success {
			running, _ := d.computeProcesses() // Sample.OwnerUndetectable reports a driver without a list.
			for _, p := range running {
				pids = append(pids, int(p.pid))
			}
		}
	}
	return pids
}

// graphicsMemory returns the known memory use of the display server, games and other graphics processes. A process that
// also computes is in both of the driver's lists, and is left out here.
func (s *Sensor) graphicsMemory(d device, computing map[int]gpuProcess) (bytes uint64) {
	running, _ := d.graphicsProcesses()
	for _, p := range running {
		if _, counted := computing[int(p.pid)]; !counted && p.memory != notAvailable {
			bytes += p.memory
		}
	}
	return bytes
}
