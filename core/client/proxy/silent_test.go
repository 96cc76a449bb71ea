package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/secret"
)

func requestWith(url string, dial dialFunc) error {
	_, err := (&http.Client{Transport: Setting{URL: secret.FromString(url)}.ConfigureTransport(&http.Transport{DialContext: dial}, "")}).Get("https://plane.example")
	return err
}

func TestSilentProxyIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := requestWith("proxy.example:3128", func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go io.Copy(io.Discard, theirs)
			return ours, nil
		})
		if AsProxyError(err) != errFirstByteTimeout || time.Since(began) != firstByteTimeout {
			t.Errorf("got %v after %s", err, time.Since(began))
		}
	})
}

func TestFailedConnectionNamesIgnoredProxy(t *testing.T) {
	err := requestWith(`http://CORP\dana:x@proxy.example`, func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED })
	if !errors.Is(err, errURL) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("requestWith: got %v, want errURL and syscall.ECONNREFUSED", err)
	}
}
