// Command fleet-transport-socks5 is a template for a vendor's transport. It connects to SSH
// servers through a SOCKS5 proxy (RFC 1928), with an optional password (RFC 1929). Use it as it
// is, or copy and rename the directory and change Dial.
//
//	go build -o fleet-transport-socks5 .
//	fleet plugin test ./fleet-transport-socks5 --transport-option proxy=127.0.0.1:1080
//	fleet plugin install ./fleet-transport-socks5
//	fleet install HOST --transport socks5 --transport-option proxy=127.0.0.1:1080
//
// It imports only the SDK from fleet.
package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/net/proxy"

	"fleet.example/fleet/plugins/sdk"
)

func main() {
	sdk.ServeTransport(sdk.Description{
		Name: "socks5", Version: "1.0.0",
		Summary: "connects to an SSH server through a SOCKS5 proxy",
		// fleet refuses other options. Ways is empty, so fleet also refuses jump hosts and a ProxyCommand.
		Options: map[string]string{
			"proxy":         "HOST:PORT of the SOCKS5 proxy (required)",
			"user":          "the user name at the proxy",
			"password-file": "the absolute path of a file with the user's password",
		},
	}, transport{})
}

// transport has no state, because each call of Dial brings its own options.
type transport struct{}

// ServesManyConnections makes transport an sdk.SharedTransport, so that one process serves all machines.
func (transport) ServesManyConnections() {}

// Dial asks the proxy to connect to the target. The proxy resolves the target's name.
func (transport) Dial(ctx context.Context, _ sdk.TransportHost, t sdk.Target) (net.Conn, error) {
	address := t.Options["proxy"]
	if _, _, err := net.SplitHostPort(address); err != nil {
		return nil, fmt.Errorf("%w option: socks5 needs proxy=HOST:PORT, not %q", sdk.ErrInvalid, address)
	}

	login, err := loginOf(t.Options)
	if err != nil {
		return nil, err
	}

	if t.ConnectTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, t.ConnectTimeout)
		defer cancel()
	}

	conn, err := dialProxy(ctx, address, t)
	if err != nil {
		return nil, fmt.Errorf("cannot connect to the SOCKS5 proxy: %w", err)
	}

	if err := handshake(ctx, conn, login, t.Hop); err != nil {
		conn.Close()
		return nil, err
	}

	// The SDK passes a plain TCP connection to fleet as a file descriptor. It would relay the data of a wrapped one.
	return conn, nil
}

// dialProxy applies the person's AddressFamily and BindAddress to the connection to the proxy.
func dialProxy(ctx context.Context, address string, t sdk.Target) (net.Conn, error) {
	network := "tcp"
	switch t.AddressFamily {
	case "inet":
		network = "tcp4"
	case "inet6":
		network = "tcp6"
	}

	var dialer net.Dialer
	if t.BindAddress != "" {
		local, err := net.ResolveTCPAddr(network, net.JoinHostPort(t.BindAddress, "0"))
		if err != nil {
			return nil, err
		}
		dialer.LocalAddr = local
	}

	return dialer.DialContext(ctx, network, address)
}

// handshake reads only the proxy's replies, so the SSH server's greeting stays in the connection.
func handshake(ctx context.Context, conn net.Conn, login *proxy.Auth, target sdk.Hop) error {
	socks, err := proxy.SOCKS5("tcp", conn.RemoteAddr().String(), login, connected{conn})
	if err != nil {
		return err
	}
	_, err = socks.(proxy.ContextDialer).DialContext(ctx, "tcp", net.JoinHostPort(target.Host, strconv.Itoa(target.Port)))
	return err
}

// connected is a proxy.Dialer that returns a connection that is already open.
type connected struct{ conn net.Conn }

func (c connected) Dial(_, _ string) (net.Conn, error) { return c.conn, nil }

// maxPassword is the longest password that RFC 1929 allows, in bytes.
const maxPassword = 255

// loginOf returns nil if the options name no user. The password is in a file, because fleet stores and shows options.
func loginOf(options map[string]string) (*proxy.Auth, error) {
	user, file := options["user"], options["password-file"]
	if user == "" && file == "" {
		return nil, nil
	}
	if user == "" || !filepath.IsAbs(file) {
		return nil, fmt.Errorf("%w option: a login needs both user and password-file, with an absolute path", sdk.ErrInvalid)
	}

	password, err := readPassword(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read the password for the SOCKS5 proxy: %w", err)
	}

	return &proxy.Auth{User: user, Password: password}, nil
}

// readPassword returns the first line of a file.
func readPassword(file string) (string, error) {
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, maxPassword+2))
	if err != nil {
		return "", err
	}

	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimSuffix(line, "\r")
	if line == "" || len(line) > maxPassword {
		return "", fmt.Errorf("the first line of %s must have 1 to %d bytes", file, maxPassword)
	}

	return line, nil
}
