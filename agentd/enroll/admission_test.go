package enroll

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/secret"
)

func TestUnreachablePlaneGetsHintWhileJoinRetries(t *testing.T) {
	genuine, _ := fakeplane.Start(t)
	portal := httptest.NewServer(nil) // speaks no TLS
	defer portal.Close()

	client, err := plane.New(credential.PlaneConfig{URL: "https://" + portal.Listener.Addr().String(), RootsPEM: genuine.Roots}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	request := Request{InstallationID: secret.New(""), NetworkHint: "add --proxy URL"}
	request.Noticef = func(format string, args ...any) {
		if fmt.Sprintf(format, args...) == request.NetworkHint {
			interrupt()
		}
	}

	admission := &join.Admission{InitialCredential: secret.New("fm_")}
	if admission.OneTimeKeys, err = join.NewOneTimeKeys(); err != nil {
		t.Fatal(err)
	}
	if _, err := JoinWithAdmission(ctx, client, admission, request); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want an interrupt after the hint", err)
	}
}
