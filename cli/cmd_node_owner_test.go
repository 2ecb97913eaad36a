package cli

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

func TestOwnersCommandWaitsForADeviceThatIsOpening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for opening, isAnswered := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			start := time.Now()
			_, err := awaitOffer(ctx, func() (wire.Offer, error) {
				if time.Since(start) < opening {
					return wire.Offer{}, wire.Refuse(wire.Unavailable, "the node has not opened its device yet")
				}
				return wire.Offer{}, nil
			})
			cancel()
			if (err == nil) != isAnswered {
				t.Errorf("with a device that opens in %v, got %v", opening, err)
			}
		}
	})
}
