package devicetest

import (
	"testing"
	"time"
)

func TestLoadCheckTakesWhatIsLeftOfTheTime(t *testing.T) {
	for elapsed, want := range map[time.Duration]time.Duration{
		time.Minute: maxLoadTime, testTime - 25*time.Second: 25 * time.Second, time.Hour: minLoadTime,
	} {
		if got := loadTime(elapsed); got != want {
			t.Errorf("after %v the load check takes %v, want %v", elapsed, got, want)
		}
	}
}
