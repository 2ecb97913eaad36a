package alert

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
)

const sendTimeout = 20 * time.Second

type channel struct {
	name string
	send func(context.Context, Alert) error
}

func (c Config) channels() (all []channel) {
	if c.Desktop {
		all = append(all, channel{"desktop", func(ctx context.Context, a Alert) error {
			return runCommand(ctx, notifier(runtime.GOOS, a), a)
		}})
	}
	if len(c.Command) > 0 {
		all = append(all, channel{"command", func(ctx context.Context, a Alert) error {
			return runCommand(ctx, c.Command, a)
		}})
	}
	if c.Mail != nil {
		all = append(all, channel{"mail", c.Mail.send})
	}
	if c.Webhook != nil {
		all = append(all, channel{"webhook", c.Webhook.send})
	}
	return all
}

// The deliver method sends one alert. If ctx is cancelled, the send gets two more seconds to finish, because an
// interrupted send is retried later and could arrive twice.
func (c channel) deliver(ctx context.Context, a Alert) error {
	short, cancel := context.WithTimeout(context.WithoutCancel(ctx), sendTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(2*time.Second, cancel) })()
	return c.send(short, a)
}

// A Trial is the result of sending a test alert to one channel.
type Trial struct {
	Channel string `json:"channel"`
	Error   string `json:"error,omitempty"`
}

// Try sends a test alert to every channel.
func (c Config) Try(ctx context.Context, now time.Time) (trials []Trial) {
	for _, ch := range c.channels() {
		t := Trial{Channel: ch.name}
		if err := ch.deliver(ctx, newAlert("test", "", now, "this is a test alert")); err != nil {
			t.Error = err.Error()
		}
		trials = append(trials, t)
	}
	return trials
}

// notifier returns the command that shows a desktop notification. The alert's text is passed as an argument or
// environment variable, never inside a script, to prevent injection.
func notifier(system string, a Alert) []string {
	switch system {
	case "darwin":
		return []string{
			"osascript", "-e", "on run argv", "-e", `display notification (item 1 of argv) with title "Idlemesh"`,
			"-e", "end run", a.Text,
		}
	case "windows":
		return []string{"powershell", "-NoProfile", "-NonInteractive", "-Command",
			"Add-Type -AssemblyName System.Windows.Forms, System.Drawing; " +
				"$n = New-Object System.Windows.Forms.NotifyIcon; $n.Icon = [System.Drawing.SystemIcons]::Information; " +
				"$n.Visible = $true; " +
				"$n.ShowBalloonTip(5000, 'Idlemesh', $env:IDLEMESH_ALERT_TEXT, 'Info'); Start-Sleep 5; $n.Dispose()"}
	}
	return []string{"notify-send", "--", "Idlemesh", a.Text}
}

func runCommand(ctx context.Context, argv []string, a Alert) error {
	body, err := json.Marshal(a)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin, cmd.WaitDelay = bytes.NewReader(append(body, '\n')), time.Second
	cmd.Env = append(os.Environ(), "IDLEMESH_ALERT_ID="+a.ID, "IDLEMESH_ALERT_TYPE="+a.Kind,
		"IDLEMESH_ALERT_TEXT="+a.Text)
	if out, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("%s: %w %.200s", argv[0], err, bytes.TrimSpace(out))
	}
	return nil
}

// A Webhook receives alerts as JSON, signed according to the Standard Webhooks specification.
type Webhook struct {
	URL    string `yaml:"url"`
	Secret string `yaml:"secret"`
}

func (w *Webhook) key() ([]byte, error) {
	if u, err := url.Parse(w.URL); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, errors.New("webhook: url: expected https://HOST/PATH")
	}
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(w.Secret, "whsec_"))
	if err != nil || len(key) < 24 {
		return nil, errors.New("webhook: secret: expected at least 24 bytes in base64; " +
			"generate one with openssl rand -base64 32")
	}
	return key, nil
}

func signature(key []byte, id, stamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s.%s.%s", id, stamp, body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

func (w *Webhook) send(ctx context.Context, a Alert) error {
	key, err := w.key()
	if err != nil {
		return err
	}
	body, err := json.Marshal(a)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	stamp := fmt.Sprint(time.Now().Unix())
	req.Close, req.Header = true, http.Header{"Content-Type": {"application/json"}, "Webhook-Id": {a.ID},
		"Webhook-Timestamp": {stamp},
		"Webhook-Signature": {signature(key, a.ID, stamp, body)}}
	res, err := (&http.Client{CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}).Do(req)
	if err != nil {
		return errors.Unwrap(err) // Unwrapping drops the URL, whose path is often a secret.
	}
	res.Body.Close()
	if res.StatusCode/100 != 2 {
		return fmt.Errorf("%s responded with %d %s", req.URL.Host, res.StatusCode, http.StatusText(res.StatusCode))
	}
	return nil
}
