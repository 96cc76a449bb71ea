package agent

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/orderrun"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// sessionsWithoutHost returns sessions that are prepared in full, but fail to start.
func sessionsWithoutHost(t *testing.T) *orderSessions {
	data, run := t.TempDir(), t.TempDir()
	m := &session.Manager{SessionsDir: filepath.Join(data, "sessions"), RuntimeDir: run, Log: hclog.NewNullLogger(), Getenv: func(string) string { return "" }}
	t.Cleanup(func() { m.Close() })
	return &orderSessions{sessions: m, dataDir: data, runtimeDir: run, outputUploader: new(outputupload.Uploader),
		depotRoute: func() depot.Route { return depot.Route{} }, planeNow: func() time.Time { return time.Unix(1e9, 0) }}
}

func readJSON[T shim.Config | carriedFetch | carriedTempDirs](t *testing.T, file string) (value T) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err := errors.Join(err, json.Unmarshal(text, &value)); err != nil {
		t.Fatal(err)
	}
	return value
}

// saveConfig is a session host that only saves its configuration.
const saveConfig = "#!/bin/sh\nread -r line; printf %s \"$line\" >\"$0.json\"\n"

func TestRelayLastsAtMostEightHours(t *testing.T) { // R50
	for asked, want := range map[time.Duration]time.Duration{7 * time.Hour: 7 * time.Hour, 9 * time.Hour: 8 * time.Hour} {
		s := sessionsWithoutHost(t)
		s.sessions.ShimPath = filepath.Join(s.dataDir, "host")
		if err := errors.Join(ensureSigningKey(s.dataDir), os.WriteFile(s.sessions.ShimPath, []byte(saveConfig), 0o700)); err != nil {
			t.Fatal(err)
		}

		o := &wire.Order{Relay: &wire.OrderRelay{Until: wire.HashedTime{Time: s.planeNow().Add(asked)}}}
		t.Log(s.startByKind(t.Context(), o, wire.NewSessionID(), nil))
		config := readJSON[shim.Config](t, s.sessions.ShimPath+".json")

		var plan wire.RelayProcessConfig
		if err := json.Unmarshal(config.FixedInput, &plan); err != nil || plan.Lifetime != want || config.TimeoutS != want.Seconds()+60 {
			t.Errorf("asked for %v: got %v, a timeout of %v s, error %v", asked, plan.Lifetime, config.TimeoutS, err)
		}
	}
}

func TestOrderGetsReplacementForMissingTempDirOfLogin(t *testing.T) {
	s := sessionsWithoutHost(t)
	s.sessions.ShimPath = filepath.Join(s.dataDir, "host")
	gone := "/tmp/" + rand.Text() + "/1000"
	stored := &wire.SSHLoginEnv{Env: []wire.Bytes{wire.Bytes("TMPDIR=" + gone), wire.Bytes("TEMP=" + gone)}}
	if err := errors.Join(login.Save(s.dataDir, stored), os.WriteFile(s.sessions.ShimPath, []byte(saveConfig), 0o700)); err != nil {
		t.Fatal(err)
	}

	o := &wire.Order{Argv: []wire.Exact{"true"}, Env: map[string]wire.Exact{"TEMP": wire.Exact(gone)}}
	t.Log(s.startByKind(t.Context(), o, wire.NewSessionID(), func() error { return nil }))
	env := readJSON[shim.Config](t, s.sessions.ShimPath+".json").Env

	replaced := login.EnsureTempDir("TMPDIR=" + gone)
	defer os.Remove(strings.TrimPrefix(replaced, "TMPDIR="))
	if !slices.Contains(env, replaced) || !slices.Contains(env, "TEMP="+gone) {
		t.Errorf("got %q, want %s and the order's own TEMP", env, replaced)
	}

	// The carrier repeats the check before each step.
	o, id := &wire.Order{Argv: o.Argv, Repair: true, Phases: &wire.OrderPhases{}}, wire.NewSessionID()
	var plan carriedTempDirs
	err := s.startByKind(t.Context(), o, id, func() error {
		plan = readJSON[carriedTempDirs](t, filepath.Join(s.sessions.SessionsDir, id, shim.CarryFile))
		return errors.ErrUnsupported
	})
	if !slices.Contains(plan.Variables, replaced) {
		t.Errorf("got %q in the plan and error %v, want %s", plan.Variables, err, replaced)
	}
}

// carriedTempDirs is the part of the carrier's plan that names the login's temporary directories.
type carriedTempDirs struct {
	Variables []string `json:"temp_dirs"`
}

// oneOrder offers an unencrypted order to a runner, and records the context in which it starts.
type oneOrder struct {
	order.PlaneClient
	order.Sessions
	order.Opener
	offer   wire.OrderOffer
	started chan context.Context
}

func (*oneOrder) IsIdle() bool                                           { return true }
func (*oneOrder) DecryptSignedText(sealed []byte) (_, _ []byte, _ error) { return sealed, nil, nil }

func (o *oneOrder) ClaimOrder(context.Context, wire.OrderClaim) (*wire.OrderOffer, error) {
	return &o.offer, nil
}

func (o *oneOrder) Start(ctx context.Context, _ *wire.Order, _ string, _ func() error) error {
	o.started <- ctx
	<-ctx.Done()
	return ctx.Err()
}

// contextSignedBy returns the context that a runner provides for an order from this signer.
func contextSignedBy(t *testing.T, by wire.Signer) (ctx context.Context) {
	synctest.Test(t, func(t *testing.T) {
		j, _, err := order.Open(order.DiskFile(filepath.Join(t.TempDir(), "orders")))
		if err != nil {
			t.Fatal(err)
		}

		o := &wire.Order{Schema: wire.SchemaOrderText, ID: "one", Machine: wire.NewMachineID(), Audience: strings.Repeat("a", 64),
			Recipient: j.EncryptionKey(), Argv: []wire.Exact{"job"}, Script: []byte("true")}
		o.SignedAt.Time = time.Now()
		o.ExpiresAt.Time = time.Now().Add(time.Hour)

		text, err := o.TextToSign()
		if err != nil {
			t.Fatal(err)
		}

		one := &oneOrder{offer: wire.OrderOffer{OrderID: o.ID, SealedOrder: text}, started: make(chan context.Context, 1)}
		r := &order.Runner{Journal: j, Sessions: one, Now: time.Now, Log: hclog.NewNullLogger()}
		r.Dial = func() (order.PlaneClient, error) { return one, nil }
		r.BlockerCode = func() string { return "" }
		r.Gate = &order.Gate{Decrypter: one, AudienceKey: orderformat.AudienceKey{Audience: o.Audience, EncryptionKey: o.Recipient}}
		r.Gate.MachineID = func() string { return o.Machine }
		r.Gate.Verify = func(string, []byte, []byte) (wire.Signer, error) { return by, nil }
		r.OnCheckIn(true)
		go r.Run(t.Context())
		ctx = context.WithoutCancel(<-one.started)
		synctest.Wait()
	})

	return ctx
}

// carriedFetch is the part of the carrier's plan that says what to fetch.
type carriedFetch struct {
	Fetch []string
	Fence orderrun.FetchFence `json:"fenced_fetch"`
}

func TestFetchOfLimitedKeyStartsInsideFence(t *testing.T) { // R37
	limited := &wire.SignerLimits{FetchDirs: []string{"/var/log"}, AllowedScripts: []wire.AllowedScript{{Name: "job", SHA256: wire.ScriptDigest([]byte("true"))}}}
	for _, limits := range []*wire.SignerLimits{nil, limited} {
		s, id := sessionsWithoutHost(t), wire.NewSessionID()
		// As a repair, it does not wait for a shutdown that is scheduled on this computer.
		o := &wire.Order{Argv: []wire.Exact{"true"}, Repair: true, Depot: &wire.OrderDepot{Fetch: []wire.Exact{"/var/log/app"}}}
		var got carriedFetch
		err := s.startByKind(contextSignedBy(t, wire.Signer{Limits: limits}), o, id, func() error {
			got = readJSON[carriedFetch](t, filepath.Join(s.sessions.SessionsDir, id, shim.CarryFile))
			return errors.ErrUnsupported
		})

		want := carriedFetch{Fetch: []string{"/var/log/app"}}
		if limits != nil {
			want = carriedFetch{Fence: orderrun.FetchFence{AllowedBelow: limits.FetchDirs, ExceptDirs: []string{s.dataDir, s.runtimeDir}}}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, error %v; want %v", got, err, want)
		}
	}
}

func TestRefusedOrderKeepsOnlyTheCode(t *testing.T) { // R39
	err := toNotStartedError(wire.NewRefusal(wire.CodeWorkspaceFailed, "script output"))
	if refusalCode(err) != wire.CodeWorkspaceFailed || strings.Contains(err.Error(), "script output") {
		t.Errorf("got %v", err)
	}
}
