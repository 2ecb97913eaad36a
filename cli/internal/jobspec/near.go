package jobspec

import (
	"context"
	"fmt"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// nearMe is the value of --near that names the user. It takes precedence over a gateway's ID that starts with it.
const nearMe = "me"

// MeasureNear measures the round trips for --near me and adds them to the request. Without that option it does
// nothing. If no provider is within --max-rtt, it returns the survey together with the error.
func (d *Options) MeasureNear(ctx context.Context, t term.Terminal, cl *client.Client) (s client.Survey, err error) {
	if d.near != nearMe {
		return s, nil
	}
	err = client.Retry(ctx, func() (err error) {
		d.Request, s, err = cl.NearMe(ctx, d.Request)
		return err
	})
	if err == nil && len(s.Nodes) > 0 {
		t.State("near", nearestText(s.Nodes[0]))
	}
	return s, err
}

func nearestText(d client.Distance) string {
	if d.Measured == 0 {
		return "no provider could be measured, because " + d.Why
	}
	text := fmt.Sprintf("the nearest provider, %s, measured %d ms", d.Node.Short(), d.Millis())
	if d.Why != "" {
		return text + " through the gateway, because " + d.Why
	}
	return text + " over a direct path"
}
