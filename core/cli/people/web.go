package people

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"net/http/httptrace"
	"strings"

	"github.com/mdp/qrterminal/v3"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

// maxQRLength is the maximum length of a URL that is shown as a QR code. The encoder panics on oversized input.
const maxQRLength = 500

type webOptions struct {
	noQR     bool
	pagesURL string
}

func webCommand() *command.Command {
	var opts webOptions
	return &command.Command{
		Name:    "web",
		Summary: "print a link to log in to the plane's web pages",
		Help: `The link works once and expires after two minutes. It logs the browser in as you for one hour,
so do not share it. The pages show machines, orders, the audit log and users, and let you
approve machines. On a terminal, fleet also shows the link as a QR code.`,
		Flags: command.JSONFlags(false).With(command.Bool(&opts.noQR, "no-qr", "do not show the QR code"),
			command.String(&opts.pagesURL, "pages-url", "",
				"use `URL` in the link, if the plane serves its web pages under this alternate name").Env("FLEET_PAGES_URL")),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runWeb(ctx, c, opts) }),
	}
}

func runWeb(ctx context.Context, c *factory.Call, opts webOptions) error {
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	link, certificate, err := requestWebLink(ctx, client)
	if err != nil {
		return err
	}

	// Use the alternate URL only if the user also typed it with --pages-url, so that a compromised plane cannot send
	// the user to another site.
	confirmed, _ := wire.NormalizePlaneURL(opts.pagesURL)
	secondName := link.AltPagesURL != "" && link.AltPagesURL == confirmed
	if secondName {
		link.SignInURL = link.AltPagesURL + strings.TrimPrefix(link.SignInURL, client.URL())
	}
	if c.WantsJSON() {
		return c.PrintJSON(link)
	}
	if command.IsTerminal(c.Stderr) && !opts.noQR && len(link.SignInURL) <= maxQRLength {
		qrterminal.GenerateHalfBlock(link.SignInURL, qrterminal.L, c.Stderr.Raw())
	}

	if link.AltPagesURL != "" && !secondName {
		c.Notef("the plane reports %s as an alternate URL for its web pages; if that URL belongs to your plane, use fleet web --pages-url %s",
			link.AltPagesURL, command.Quote(link.AltPagesURL))
	} else if opts.pagesURL != "" && !secondName {
		c.Notef("ignoring --pages-url, because this plane has no alternate URL for its web pages")
	}

	if plane.RootsPEM() != planeclient.SystemRoots && certificate != nil && !secondName {
		c.Notef("The plane has its own certificate authority, so your browser will warn you. View the certificate in")
		c.Notef("the browser, and continue only if its SHA-256 fingerprint is:")
		c.Notef("  %x", sha256.Sum256(certificate.Raw))
	}

	c.Notef("open this link in your browser before it expires at %s:", link.ExpiresAt.DisplayLocal())
	_, err = c.Stdout.Println(link.SignInURL)
	return err
}

// requestWebLink returns a new link, and the verified certificate that the plane presented for the request.
func requestWebLink(ctx context.Context, client *planeclient.Client) (wire.WebLink, *x509.Certificate, error) {
	var certificate *x509.Certificate
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		if conn, ok := got.Conn.(*tls.Conn); ok {
			certificate = conn.ConnectionState().PeerCertificates[0]
		}
	}}
	link, err := client.CreateSignInLink(httptrace.WithClientTrace(ctx, trace))
	return link, certificate, err
}
