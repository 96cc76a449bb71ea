package shim_test

import (
	"net"
	"os"
	"syscall"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// The session host gets the client's connection, together with the data that was already read from
// it. The process that handed it over can then close its copy.
func TestClientConnectionIsHandedOver(t *testing.T) { // R34
	h := startSession(t, func(c *shim.Config) { c.HasStdin, c.PTY = true, &wire.PTY{Term: "dumb", Rows: 24, Cols: 80} },
		"sh", "-c", `read a; read b; echo "$a, $b"`)
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}

	near := os.NewFile(uintptr(pair[0]), "near")
	client0, err := net.FileConn(near)
	near.Close()
	if err != nil {
		t.Fatal(err)
	}
	defer client0.Close()

	read := frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{InputWriterID: "w"})
	read = frame.AppendData(read, frame.Stdin, 0, []byte("one\n"))
	from := h.dial().(*net.UnixConn)
	defer from.Close()

	_, _, err = from.WriteMsgUnix(frame.Append(nil, frame.Take, read), syscall.UnixRights(pair[1]), nil)
	syscall.Close(pair[1])
	if err != nil {
		t.Fatal(err)
	}

	if kind, p, err := frame.NewReader(from).Next(); err != nil || kind != frame.Done {
		t.Fatalf("Next: got kind %c, %s, error %v; want kind frame.Done and no error", kind, p, err)
	}

	c := client{client0, frame.NewReader(client0)}
	if kind, p, err := c.Next(); err != nil || kind != frame.Attached {
		t.Fatalf("Next: got kind %c, %s, error %v; want kind frame.Attached and no error", kind, p, err)
	}

	if _, err := c.Write(frame.AppendData(nil, frame.Stdin, 4, []byte("two\n"))); err != nil {
		t.Fatal(err)
	}
	if out, exit := c.followed(t); string(out) != "one\r\ntwo\r\none, two\r\n" || exit.Code != 0 {
		t.Errorf(`followed: got output %q, exit %+v; want output "one\r\ntwo\r\none, two\r\n" and exit code 0`, out, exit)
	}
	h.waitUntilIdle()
}
