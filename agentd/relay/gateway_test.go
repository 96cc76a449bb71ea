package relay

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestRootsPathLosesDirectoriesOfOthers(t *testing.T) {
	open := t.TempDir()
	if err := errors.Join(os.Chmod(open, 0o777), os.Symlink("/usr/bin", open+"/link")); err != nil {
		t.Fatal(err)
	}
	if got := trustedSearchPath(".:"+open+":"+open+"/link::/missing:/usr/bin", "/sbin"); got != "/usr/bin:/sbin" {
		t.Errorf("PATH is %s", got)
	}
}

// startGateway logs in to a gateway. The gateway ends with the test.
func startGateway(t *testing.T, runtime, sudoPath string) ssh.Conn {
	t.Helper()
	in, toGateway, inErr := os.Pipe()
	fromGateway, out, outErr := os.Pipe()
	if err := errors.Join(inErr, outErr); err != nil {
		t.Fatal(err)
	}

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer out.Close()
		GatewayMain(in, out, io.Discard, runtime, sudoPath)
	}()
	t.Cleanup(func() {
		toGateway.Close()
		<-ended
	})

	// An SSH client skips the line wire.GatewayReady.
	conn, _, _, err := ssh.NewClientConn(stdio{fromGateway, toGateway}, "", &ssh.ClientConfig{HostKeyCallback: ssh.InsecureIgnoreHostKey()})
	if err != nil {
		t.Fatal(err)
	}

	return conn
}

func TestGatewayGetsTokenForItsLogin(t *testing.T) {
	t.Setenv("SUDO_USER", "mo")
	t.Setenv("PATH", "/sbin")
	runtime := port.SocketDir(t)
	if err := os.Chmod(runtime, 0o700); err != nil {
		t.Fatal(err)
	}
	gateway := startGateway(t, runtime, ".:/usr/bin")
	if granted, _, err := gateway.SendRequest(wire.GatewayLogin, true, nil); granted || err != nil {
		t.Errorf("want a refusal while the agent is down, got %v, %v", granted, err)
	}

	listener, err := net.Listen("unix", filepath.Join(runtime, agentpath.MintSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	asked := make(chan wire.MintTokenRequest, 1)
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request wire.MintTokenRequest
		json.NewDecoder(r.Body).Decode(&request)
		asked <- request
		json.NewEncoder(w).Encode(wire.MintTokenAnswer{Token: "fa_token"})
	}))

	granted, token, err := gateway.SendRequest(wire.GatewayLogin, true, nil)
	if !granted || string(token) != "fa_token" {
		t.Fatalf("got %v, %q, %v", granted, token, err)
	}

	request := <-asked
	if request.By != (wire.Actor{Name: "mo", NameSource: wire.SourceSudo}) {
		t.Errorf("the person is %+v", request.By)
	}
	if !slices.ContainsFunc(request.LoginEnv.Env, func(kv wire.Bytes) bool { return string(kv) == "PATH=/usr/bin:/sbin" }) {
		t.Error("the login lacks the safe PATH")
	}
}
