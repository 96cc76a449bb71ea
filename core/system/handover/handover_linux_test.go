package handover

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func listen(t *testing.T, ip string) (path string, l net.Listener) {
	t.Chdir(t.TempDir()) // a socket's path must be short
	l, err := Listen("socket", net.ParseIP(ip))
	if err != nil {
		t.Fatal(err)
	}
	l.(*listener).socket.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { l.Close() })
	return "socket", l
}

// send hands over a connection to ip, and closes the sender's copy. The client then writes " rest".
func send(t *testing.T, path, ip, hello string) error {
	plane, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(ip)})
	if err != nil {
		t.Skip(err)
	}
	defer plane.Close()

	client, err := net.Dial("tcp", plane.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	conn, err := plane.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}

	err = SendConn(path, conn, []byte(hello))
	conn.Close()
	io.WriteString(client, " rest")
	return err
}

// wantNext hands over a connection, and requires it to be the next one that l accepts.
func wantNext(t *testing.T, l net.Listener, path, ip string) {
	t.Helper()
	if err := send(t, path, ip, "hello"); err != nil {
		t.Fatal(err)
	}

	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if got, err := io.ReadAll(conn); string(got) != "hello rest" {
		t.Errorf("read %q, %v", got, err)
	}
}

func TestConnectionOutlivesSender(t *testing.T) {
	for _, ip := range []string{"127.0.0.1", "::1"} {
		t.Run(ip, func(t *testing.T) {
			path, l := listen(t, "::")
			wantNext(t, l, path, ip)
		})
	}
}

func TestListenerKeepsToItsAddress(t *testing.T) {
	path, l := listen(t, "127.0.0.2")
	if err := send(t, path, "127.0.0.1", "public"); err != nil {
		t.Fatal(err)
	}
	wantNext(t, l, path, "127.0.0.2")
}

func TestInvalidMessagesAreSkippedAndClosed(t *testing.T) {
	path, l := listen(t, "::")
	sender, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: "sender"})
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()

	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()

	fd := int(w.Fd())
	for _, control := range [][]byte{nil, syscall.UnixRights(fd), syscall.UnixRights(fd, fd, fd)} {
		if _, _, err := sender.WriteMsgUnix([]byte("x"), control, &net.UnixAddr{Net: "unixgram", Name: path}); err != nil {
			t.Fatal(err)
		}
	}

	w.Close()
	wantNext(t, l, path, "127.0.0.1")
	r.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadAll(r); err != nil {
		t.Errorf("the listener kept a descriptor: %v", err)
	}
}

func TestSendFails(t *testing.T) {
	path, _ := listen(t, "::")
	if send(t, path, "127.0.0.1", string(make([]byte, MaxHelloBytes+1))) == nil {
		t.Error("sent a hello that is too long")
	}
	if send(t, filepath.Join("missing", path), "127.0.0.1", "hello") == nil {
		t.Error("sent to a depot that is not running")
	}
}
