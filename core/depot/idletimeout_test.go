package depot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// pipes is a network in memory, so that time can be simulated.
type pipes struct {
	conns  chan net.Conn
	closed <-chan struct{}
	close  func()
}

func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p pipes) Close() error {
	p.close()
	return nil
}

func (p pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	p.conns <- server
	return client, nil
}

func clientOf(t *testing.T, handler http.HandlerFunc) *Client {
	return clientThrough(t, func(dial dialFunc) dialFunc { return dial }, handler)
}

// clientThrough lets a gateway handle each new connection.
func clientThrough(t *testing.T, gateway func(dialFunc) dialFunc, handler http.HandlerFunc) *Client {
	open, cancel := context.WithCancel(context.Background())
	network := pipes{make(chan net.Conn), open.Done(), cancel}
	serve := func(w http.ResponseWriter, r *http.Request) {
		handler(w, r)
		if r.Context().Err() != nil { // otherwise net/http sends 200, which the departing client may still read
			panic(http.ErrAbortHandler)
		}
	}

	server := &httptest.Server{Listener: network, Config: &http.Server{Handler: http.HandlerFunc(serve)}}
	server.StartTLS()
	client := newClient("https://depot", PinOf(server.Certificate()), Route{}, gateway(network.dial))
	t.Cleanup(func() {
		client.Close()
		server.Close()
	})

	return client
}

func TestSlowDownloadHasNoDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int32
		client := clientOf(t, func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			for range 500 {
				time.Sleep(defaultIdleTimeout - time.Second)
				io.WriteString(w, "x")
				w.(http.Flusher).Flush()
			}
		})

		if data, err := client.Download(t.Context(), "/"); len(data) != 500 || err != nil || requests.Load() != 1 {
			t.Errorf("got %d bytes and %v with %d requests", len(data), err, requests.Load())
		}
	})
}

func TestDownloadContinuesAfterSilence(t *testing.T) {
	for name, c := range map[string]struct {
		later http.HandlerFunc // nil repeats the first answer
		want  string
	}{
		"ranges": {func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader("....rest"))
		}, "somerest"},
		"no ranges":   {func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "whole") }, "whole"},
		"no progress": {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
					if r.Header.Get("Range") != "" && c.later != nil {
						c.later(w, r)
						return
					}
					io.WriteString(w, "some")
					w.(http.Flusher).Flush()
					<-r.Context().Done()
					panic(http.ErrAbortHandler) // a return would end the body
				})

				began := time.Now()
				data, err := client.Download(t.Context(), "/")
				if string(data) != c.want || errors.Is(err, ErrIdleTimeout) != (c.want == "") || time.Since(began) > 2*userStallTimeout {
					t.Errorf("got %q and %v after %v", data, err, time.Since(began))
				}
			})
		})
	}
}

// The depot is a bucket behind a proxy that takes the object at once, and needs five minutes to pass it on.
func TestWriterLearnsToWaitForWholeUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := make([]byte, 1<<20)
		var puts atomic.Int32
		w := NewSlotWriter(&wire.DepotGrant{S3Form: &wire.DepotForm{Path: "/bucket"}}, Route{})

		w.client = clientOf(t, func(w http.ResponseWriter, r *http.Request) {
			puts.Add(1)
			if got, _ := io.ReadAll(r.Body); !bytes.Contains(got, data) {
				t.Errorf("the depot got %d bytes", len(got))
			}

			select {
			case <-time.After(5 * time.Minute):
			case <-r.Context().Done():
			}
		})

		err := retryUntilStalled(t.Context(), userStallTimeout, func() error { return w.Put(t.Context(), Object{}, data) })
		if err != nil || puts.Load() != 2 {
			t.Errorf("got %v after %d uploads", err, puts.Load())
		}
	})
}

func TestUploadContinuesAfterHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		var has atomic.Int64
		w := NewSlotWriter(&wire.DepotGrant{Token: "token"}, Route{})

		w.client = clientOf(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				fmt.Fprint(w, has.Load())
				return
			}

			io.Copy(io.Discard, r.Body)
			if has.Add(size/4) < size { // each connection brings a quarter
				<-r.Context().Done()
				panic(http.ErrAbortHandler)
			}

			if r.ContentLength != size/4 {
				t.Errorf("the last attempt has sent %d bytes", r.ContentLength)
			}
		})

		began := time.Now()
		if err := w.Put(t.Context(), Object{}, make([]byte, size)); err != nil || time.Since(began) != 3*uploadIdleTimeout {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}
