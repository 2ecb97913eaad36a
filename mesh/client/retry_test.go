package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func TestRetryOutlastsOnlyAShortOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for outage, isAnswered := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
			start := time.Now()
			err := client.Retry(t.Context(), func() error {
				if time.Since(start) < outage {
					return wire.Refuse(wire.Unavailable, "the node has not opened its device yet")
				}
				return nil
			})
			if (err == nil) != isAnswered {
				t.Errorf("with an outage of %v, got %v", outage, err)
			}
		}
	})
}
