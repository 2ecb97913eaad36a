package provider

import "idlemesh/mesh/provider/policy"

// A PresenceFunc returns those of the given signals that show the owner at the machine now. It is called about once
// a second, must be safe for concurrent use, and reports signals that it cannot read by itself.
type PresenceFunc func(wanted policy.Signals) policy.Signals

// ownerPresence reads the signals that a device's policy names.
func (p *Provider) ownerPresence(d *device) policy.Signals {
	p.mu.Lock()
	wanted := d.policy.Presence.On
	p.mu.Unlock()
	if wanted == 0 || p.cfg.Presence == nil {
		return 0
	}
	return p.cfg.Presence(wanted)
}
