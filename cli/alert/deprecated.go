// Package alert keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/alert].
package alert

import "idlemesh/mesh/alert"

const (
	Budget          = alert.Budget
	HandBackLate    = alert.HandBackLate
	Idle            = alert.Idle
	JobEnded        = alert.JobEnded
	ObjectiveMissed = alert.ObjectiveMissed
	Offline         = alert.Offline
	Payout          = alert.Payout
	TooHot          = alert.TooHot
)

type (
	Alert   = alert.Alert
	Config  = alert.Config
	Mail    = alert.Mail
	Mesh    = alert.Mesh
	Notice  = alert.Notice
	State   = alert.State
	Trial   = alert.Trial
	Watcher = alert.Watcher
	Webhook = alert.Webhook
)

func Parse(text []byte) (alert.Config, error) { return alert.Parse(text) }
