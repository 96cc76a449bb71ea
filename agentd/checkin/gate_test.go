package checkin

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// gatedFake is an in-memory plane that requires a gate token.
type gatedFake struct {
	mu       sync.Mutex
	accepts  []wire.CredentialGate // valid gate tokens; machines should use the first one
	deleted  bool
	checkIns []int64 // the gate token versions that the check-ins presented
	refused  int
}

// gatedClient is a client of a gatedFake.
type gatedClient struct {
	*gatedFake
	gate *wire.CredentialGate
}

func (f *gatedFake) passes(g *wire.CredentialGate) bool {
	for _, a := range f.accepts {
		if g != nil && a == *g {
			return true
		}
	}
	return false
}

func (w gatedClient) CheckIn(_ context.Context, c credential.Credential, _ wire.CheckInHeader, _ []byte) (*wire.CheckAnswer, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	var version int64
	if w.gate != nil {
		version = w.gate.Version
	}

	w.checkIns = append(w.checkIns, version)
	if !w.passes(w.gate) {
		w.refused++
		return nil, &plane.Refusal{HTTPStatus: http.StatusUnauthorized, Code: wire.CodeUnauthorized}
	}

	if w.deleted {
		return nil, &plane.Refusal{HTTPStatus: http.StatusGone, Code: wire.CodeRevoked, RevokedMachineID: c.MachineID}
	}

	a := &wire.CheckAnswer{MachineID: c.MachineID, CredentialGeneration: c.Generation, IntervalS: 30, MinGapS: 10, EchoMark: "m", PlaneTime: time.Now()}
	if want := w.accepts[0].Version; want != version {
		a.WantMaterialVersions = map[string]int64{wire.MaterialGate: want}
	}

	return a, nil
}

func (w gatedClient) FetchMaterial(_ context.Context, c credential.Credential, kind string, version int64) (*wire.Material, int64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deleted {
		return nil, 0, &plane.Refusal{HTTPStatus: http.StatusGone, Code: wire.CodeRevoked, RevokedMachineID: c.MachineID}
	}
	if v := w.accepts[0]; v.Version == version {
		return &wire.Material{Kind: kind, Version: version, Value: v.Value}, 0, nil
	}
	return nil, w.accepts[0].Version, nil
}

func (gatedClient) RegisterNextSecret(context.Context, credential.Credential, wire.RotateRequest) error {
	return nil
}
func (gatedClient) Close() {}

func (f *gatedFake) seen() (checkIns []int64, refused int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append(checkIns, f.checkIns...), f.refused
}

func (f *gatedFake) accept(all ...wire.CredentialGate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.accepts = all
}

func aToken(version int64) wire.CredentialGate {
	return wire.CredentialGate{Version: version, Value: secret.New("fg_").Reveal()}
}

// throughGate runs f while a loop is running on a machine that has the given gate token.
func throughGate(t *testing.T, p *gatedFake, held *wire.CredentialGate, f func(l *Loop)) {
	t.Helper()
	s := credential.Open(credential.Dir(t.TempDir()))
	if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7, GateToken: held,
		Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{HostName: "box"} }, Log: hclog.NewNullLogger(),
			Dial: func(_ credential.PlaneConfig, g *wire.CredentialGate) (PlaneClient, error) {
				return gatedClient{p, g}, nil
			}}
		initSteady(l)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { l.Run(ctx); close(done) }()
		synctest.Wait()
		f(l)
		cancel()
		<-done
	})
}

// No check-in is refused during a rotation, and no additional check-in is made.
func TestGateRotationCausesNoRefusedCheckIn(t *testing.T) { // R9, R26
	one, two := aToken(1), aToken(2)
	p := &gatedFake{accepts: []wire.CredentialGate{one}}
	throughGate(t, p, &one, func(l *Loop) {
		time.Sleep(time.Minute)
		p.accept(two, one)
		time.Sleep(2 * time.Minute)

		checkIns, refused := p.seen()
		if refused != 0 || checkIns[len(checkIns)-1] != 2 || len(checkIns) < 6 || len(checkIns) > 8 || l.Credentials.Status().GateVersion != 2 {
			t.Errorf("%v, %d refused", checkIns, refused)
		}

		p.accept(two)
		time.Sleep(2 * time.Minute)
		if _, refused := p.seen(); refused != 0 {
			t.Errorf("%d checks were refused after the plane stopped accepting the old gate token, want 0", refused)
		}
	})
}

// A machine that was offline during the whole rotation gets one refusal and then
// works again.
func TestMachineWithOldGateTokenRecoversAfterOneRefusal(t *testing.T) { // R26
	old := aToken(1)
	for name, held := range map[string]*wire.CredentialGate{"with an old token": &old, "with none": nil} {
		t.Run(name, func(t *testing.T) {
			p := &gatedFake{accepts: []wire.CredentialGate{aToken(4)}}
			throughGate(t, p, held, func(l *Loop) {
				time.Sleep(12 * time.Second)
				checkIns, refused := p.seen()
				if refused != 1 || len(checkIns) != 2 || checkIns[1] != 4 || l.LastResult() == nil || !l.LastResult().OK {
					t.Errorf("%v, %d refused", checkIns, refused)
				}
			})
		})
	}
}

// A deleted machine with an old gate token learns of its deletion when it requests the gate token.
// It stops after two such answers that are a minute apart.
func TestDeletedMachineWithOldGateTokenStops(t *testing.T) { // R22, R26
	old := aToken(1)
	p := &gatedFake{accepts: []wire.CredentialGate{aToken(4)}, deleted: true}
	throughGate(t, p, &old, func(l *Loop) {
		time.Sleep(time.Minute)
		if l.Credentials.Status().Revoked {
			t.Error("the machine stopped after one answer")
		}

		time.Sleep(10 * time.Minute)
		if !l.Credentials.Status().Revoked {
			t.Error("the machine did not stop")
		}

		checkIns, _ := p.seen()
		time.Sleep(23 * time.Hour) // the machine asks again only after a day
		if now, _ := p.seen(); len(now) != len(checkIns) {
			t.Errorf("%d checks after the machine had stopped", len(now)-len(checkIns))
		}
	})
}
