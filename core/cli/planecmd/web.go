package planecmd

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"net/http/httptrace"

	"github.com/mdp/qrterminal/v3"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
)

func webCommand() *command.Command {
	return &command.Command{Name: "web", Summary: "print a link to log in to the plane's web pages",
		Help: `The link works once, within two minutes. It logs the browser in as you for one hour, so do not
share it. The pages show machines, orders, the audit log and persons. You can also approve a
machine there. On a terminal, fleet shows the link as a QR code too.`,
		Flags: append(command.JSONFlags(false), command.Bool(nil, "no-qr", "do not show the QR code")),
		Run:   runWeb}
}

func runWeb(ctx context.Context, c *command.Call) error {
	plane, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()
	var verified *x509.Certificate
	link, err := client.WebLink(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		if conn, ok := got.Conn.(*tls.Conn); ok {
			verified = conn.ConnectionState().PeerCertificates[0]
		}
	}}))
	return c.Show(link, err, func() error {
		if command.IsTerminal(c.Stderr) && !c.Bool("no-qr") && len(link.URL) <= maxQR {
			qrterminal.GenerateHalfBlock(link.URL, qrterminal.L, c.Stderr.Raw())
		}
		if plane.RootsPEM() != "system" && verified != nil {
			c.Notef("The plane has its own certificate authority, so your browser will warn you. View the certificate in")
			c.Notef("the browser, and continue only if its SHA-256 fingerprint is:")
			c.Notef("  %x", sha256.Sum256(verified.Raw))
		}
		c.Notef("open this link in your browser before it expires at %s:", link.ExpiresAt)
		_, err := c.Stdout.Println(link.URL)
		return err
	})
}

// maxQR is the maximum length of a URL that is shown as a QR code. The encoder panics on oversized input.
const maxQR = 500
