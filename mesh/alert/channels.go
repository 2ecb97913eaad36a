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

const sendTime = 20 * time.Second

type channel struct {
	name string
	send func(context.Context, Alert) error
}

func (c Config) channels() (all []channel) {
	if c.Desktop {
		all = append(all, channel{"desktop", func(ctx context.Context, a Alert) error { return run(ctx, notifier(runtime.GOOS, a), a) }})
	}
	if len(c.Command) > 0 {
		all = append(all, channel{"command", func(ctx context.Context, a Alert) error { return run(ctx, c.Command, a) }})
	}
	if c.Mail != nil {
		all = append(all, channel{"mail", c.Mail.send})
	}
	if c.Webhook != nil {
		all = append(all, channel{"webhook", c.Webhook.send})
	}
	return all
}

// tell goes on for a moment when ctx ends: an alert that is cut off may be told twice.
func (c channel) tell(ctx context.Context, a Alert) error {
	short, cancel := context.WithTimeout(context.WithoutCancel(ctx), sendTime)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(2*time.Second, cancel) })()
	return c.send(short, a)
}

// A Trial is what came of a test alert on one channel.
type Trial struct {
	Channel string `json:"channel"`
	Error   string `json:"error,omitempty"`
}

// Try sends a test alert to every channel.
func (c Config) Try(ctx context.Context, now time.Time) (trials []Trial) {
	for _, ch := range c.channels() {
		t := Trial{Channel: ch.name}
		if err := ch.tell(ctx, newAlert("test", "", now, "alerts reach you here")); err != nil {
			t.Error = err.Error()
		}
		trials = append(trials, t)
	}
	return trials
}

// notifier is the command that shows an alert on a desktop. The text is never part of a script.
func notifier(system string, a Alert) []string {
	switch system {
	case "darwin":
		return []string{"osascript", "-e", "on run argv", "-e", `display notification (item 1 of argv) with title "Idlemesh"`, "-e", "end run", a.Text}
	case "windows":
		return []string{"powershell", "-NoProfile", "-NonInteractive", "-Command", "Add-Type -AssemblyName System.Windows.Forms, System.Drawing; " +
			"$n = New-Object System.Windows.Forms.NotifyIcon; $n.Icon = [System.Drawing.SystemIcons]::Information; $n.Visible = $true; " +
			"$n.ShowBalloonTip(5000, 'Idlemesh', $env:IDLEMESH_ALERT_TEXT, 'Info'); Start-Sleep 5; $n.Dispose()"}
	}
	return []string{"notify-send", "--", "Idlemesh", a.Text}
}

func run(ctx context.Context, words []string, a Alert) error {
	body, err := json.Marshal(a)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Stdin, cmd.WaitDelay = bytes.NewReader(append(body, '\n')), time.Second
	cmd.Env = append(os.Environ(), "IDLEMESH_ALERT_ID="+a.ID, "IDLEMESH_ALERT_TYPE="+a.Kind, "IDLEMESH_ALERT_TEXT="+a.Text)
	if said, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("%s: %w %.200s", words[0], err, bytes.TrimSpace(said))
	}
	return nil
}

// A Webhook is sent JSON that is signed as Standard Webhooks has it.
type Webhook struct {
	URL    string `yaml:"url"`
	Secret string `yaml:"secret"`
}

func (w *Webhook) key() ([]byte, error) {
	if u, err := url.Parse(w.URL); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, errors.New("webhook: url: want https://HOST/PATH")
	}
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(w.Secret, "whsec_"))
	if err != nil || len(key) < 24 {
		return nil, errors.New("webhook: secret: want 24 bytes or more in base64, as from openssl rand -base64 32")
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
	req.Close, req.Header = true, http.Header{"Content-Type": {"application/json"}, "Webhook-Id": {a.ID}, "Webhook-Timestamp": {stamp},
		"Webhook-Signature": {signature(key, a.ID, stamp, body)}}
	res, err := (&http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}).Do(req)
	if err != nil {
		return errors.Unwrap(err) // without the URL, whose path is often a secret
	}
	if res.Body.Close(); res.StatusCode/100 != 2 {
		return fmt.Errorf("%s answers %d %s", req.URL.Host, res.StatusCode, http.StatusText(res.StatusCode))
	}
	return nil
}
