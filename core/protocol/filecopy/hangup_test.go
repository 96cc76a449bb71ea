package filecopy

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestWorkstationWaitsUntilSenderHasResult(t *testing.T) {
	dst, err := OpenDestination(LocalFS{}, t.TempDir(), "to", "")
	if err != nil {
		t.Fatal(err)
	}
	defer dst.Close()

	for name, run := range map[string]func(*testing.T, net.Conn) (Result, error){
		"download": func(t *testing.T, from net.Conn) (Result, error) {
			return NewReceiver(t.Context(), from, dst, ReceiveOptions{AwaitSenderClose: true}).Run()
		},
		"relay": func(t *testing.T, from net.Conn) (Result, error) {
			to, receiver := net.Pipe()
			go NewReceiver(t.Context(), receiver, dst, ReceiveOptions{}).Run()
			return Relay(t.Context(), from, to, RelayOptions{})
		},
	} {
		for hangsUp, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: resultTimeout} {
			synctest.Test(t, func(t *testing.T) {
				sender, from := net.Pipe()
				go sender.Write(appendFrame(nil, Over, nil))
				go io.Copy(io.Discard, sender)
				defer time.AfterFunc(hangsUp, func() { sender.Close() }).Stop()
				began := time.Now()
				if _, err := run(t, from); err != nil || time.Since(began) != want {
					t.Errorf("%s: ended after %v with %v, want %v", name, time.Since(began), err, want)
				}
			})
		}
	}
}
