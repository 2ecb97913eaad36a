package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/netip"
	"net/smtp"
	"os"
	"slices"
	"strings"
	"time"
)

// Mail sends alerts through an SMTP server, with implicit TLS on port 465 and otherwise with STARTTLS if the server
// offers it. The password is never sent to another machine without TLS.
type Mail struct {
	Server   string `yaml:"server"` // HOST:PORT
	To       string `yaml:"to"`     // comma-separated addresses
	From     string `yaml:"from"`   // defaults to the first address in To
	User     string `yaml:"user"`
	Password string `yaml:"password"`
}

func (m *Mail) addresses() (from *mail.Address, to []*mail.Address, err error) {
	if _, _, err := net.SplitHostPort(m.Server); err != nil {
		return nil, nil, fmt.Errorf("mail: server: %q: expected HOST:PORT, such as smtp.example.org:587", m.Server)
	}
	if to, err = mail.ParseAddressList(m.To); err != nil || len(to) == 0 {
		return nil, nil, fmt.Errorf("mail: to: %q: expected comma-separated addresses", m.To)
	}
	if from, err = mail.ParseAddress(cmp.Or(m.From, to[0].String())); err != nil {
		return nil, nil, fmt.Errorf("mail: from: %q: expected an email address", m.From)
	}
	return from, to, nil
}

func (m *Mail) send(ctx context.Context, a Alert) error {
	from, to, err := m.addresses()
	if err != nil {
		return err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", m.Server)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, err := m.logIn(conn)
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	if err := c.Mail(from.Address); err != nil {
		return err
	}
	var names []string
	for _, t := range to {
		if err := c.Rcpt(t.Address); err != nil {
			return err
		}
		names = append(names, t.String())
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(w,
		"From: %s\nTo: %s\nSubject: Idlemesh: %s %.8s\nDate: %s\nMessage-ID: <%s@idlemesh>\nAuto-Submitted: auto-generated\n"+
			"MIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n%s\n",
		from, strings.Join(names, ", "), a.Kind, a.Subject, a.At.Format(time.RFC1123Z), a.ID, a.Text)
	if err := cmp.Or(err, w.Close()); err != nil {
		return err
	}
	_ = c.Quit() // The server has already accepted the message.
	return nil
}

func (m *Mail) logIn(conn net.Conn) (*smtp.Client, error) {
	host, port, _ := net.SplitHostPort(m.Server)
	secure := &tls.Config{ServerName: host}
	if port == "465" {
		conn = tls.Client(conn, secure)
	}
	c, err := smtp.NewClient(conn, host)
	if err != nil {
		return nil, err
	}
	name, _ := os.Hostname()
	if err := c.Hello(helloName(name, conn.LocalAddr())); err != nil {
		return nil, err
	}
	if offered, _ := c.Extension("STARTTLS"); offered {
		err = c.StartTLS(secure)
	}
	if err != nil || m.User == "" {
		return c, err
	}
	auth := smtp.PlainAuth("", m.User, m.Password, host)
	_, offered := c.Extension("AUTH")
	if names := strings.Fields(strings.ToUpper(offered)); slices.Contains(names, "LOGIN") &&
		!slices.Contains(names, "PLAIN") {
		auth = &loginAuth{auth, []string{m.User, m.Password}}
	}
	return c, c.Auth(auth)
}

// helloName returns the argument of EHLO. RFC 5321 asks for a fully qualified domain name, or else an address literal,
// and strict servers refuse anything else.
func helloName(host string, local net.Addr) string {
	if strings.Contains(host, ".") && !strings.HasPrefix(host, "localhost") && !strings.HasSuffix(host, ".local") {
		return host
	}
	at, _ := netip.ParseAddrPort(local.String())
	if ip := at.Addr().Unmap().WithZone(""); ip.Is6() {
		return "[IPv6:" + ip.String() + "]"
	}
	return "[" + at.Addr().Unmap().String() + "]"
}

// A loginAuth implements AUTH LOGIN, which net/smtp lacks. Servers word their two prompts differently, so it answers
// them in order.
type loginAuth struct {
	plain   smtp.Auth // decides whether the connection is secure enough for a password
	answers []string
}

func (a *loginAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	_, _, err := a.plain.Start(server)
	return "LOGIN", nil, err
}

func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.answers) == 0 {
		return nil, errors.New("the server asks for more than a user name and a password")
	}
	answer := a.answers[0]
	a.answers = a.answers[1:]
	return []byte(answer), nil
}
