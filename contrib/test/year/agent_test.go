//go:build integration

package year

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// boot is one run of a device's agent. It connects the agent's packages as agent.Agent does, which needs sockets,
// signals and processes.
type boot struct {
	*device
	ctx     context.Context
	working sync.WaitGroup

	key      *machinekey.Key
	store    *credential.Store
	loop     *checkin.Loop
	runner   *order.Runner
	releases *release.Keeper
	health   *health.Keeper
	uploads  *outputupload.Uploader

	readingSigners sync.Mutex
	signers        atomic.Pointer[wire.CheckBody] // has only the fields about signers
}

var noLog = hclog.NewNullLogger()

// runAgent returns when the context has ended.
func runAgent(ctx context.Context, d *device) (err error) {
	b := &boot{device: d, ctx: ctx, store: credential.Open(credential.Dir(d.data))}
	if b.key, err = agent.LoadSigningKey(d.data); err != nil {
		return err
	}

	if err := b.openOrders(); err != nil {
		return err
	}

	b.loop = &checkin.Loop{Credentials: b.store, BuildBody: b.checkInBody, Log: noLog, OnBlockerChange: func() {}, OnClockOffsetChange: func() {},
		OnAccepted: func(a *wire.CheckAnswer) { b.runner.OnCheckIn(a.OrdersWaiting) },
		Dial: func(p credential.PlaneConfig, gate *wire.CredentialGate) (checkin.PlaneClient, error) {
			return plane.New(p, gate, proxy.Setting{})
		}}

	b.loop.Init()
	never := func() bool { return false }
	b.health = &health.Keeper{Dir: b.path(agentpath.HealthChecksDir), FailingNamesFile: b.path(agentpath.FailingChecksFile), ExtraChecks: b.releaseChecks,
		IsPaused: never, OnBlockerChange: b.loop.CheckInSoon, Log: noLog}
	b.health.Init()
	b.uploads = &outputupload.Uploader{Sessions: b, IsPaused: never, SigningKey: b.runner.SigningKey, PlaneNow: time.Now, Log: noLog,
		Dial: func(grant *wire.DepotGrant, _ bool) outputupload.Storage {
			return depot.NewSlotWriter(grant, depot.Route{})
		}}

	b.uploads.Init()
	b.releases = &release.Keeper{StatePath: b.path(agentpath.ReleasesFile), ChecksDir: b.path(agentpath.ReleaseChecksDir), OnCurrentChange: b.reportSoon}
	b.resolveReleases()
	b.readSigners()
	b.continueSessions()
	for _, part := range []func(context.Context){b.loop.Run, b.runner.Run, b.health.RunPeriodically, b.uploads.Run} {
		b.working.Go(func() { part(ctx) })
	}

	b.working.Wait()
	return nil
}

func (d *device) path(name string) string { return filepath.Join(d.data, name) }

func (d *device) readableSigners() ([]wire.Signer, error) { return signers.ListReadable(d.data) }

func (b *boot) openOrders() error {
	journal, _, err := order.Open(order.DiskFile(b.path(agentpath.OrderJournalFile)))
	if err != nil {
		return err
	}

	gate := agent.NewOrderGate(b.data, journal, b.store.MachineID, time.Now)
	gate.ApplyMemberLists = b.followLists
	b.runner = &order.Runner{Journal: journal, Gate: gate, Sessions: b, Dial: b.dialForOrders, Signers: b.readableSigners,
		Now: time.Now, Log: noLog,
		BlockerCode:    func() string { return "" },
		RequestCheckIn: func() { b.loop.CheckInSoon() },
		SigningKey:     func() *machinekey.Key { return b.key }}

	return nil
}

func (b *boot) reportSoon() {
	b.health.RunSoon()
	b.loop.CheckInSoon()
}

func (b *boot) checkInBody() wire.CheckBody {
	body := *b.signers.Load()
	body.HostName = "localhost"
	body.AgentVersion = programVersion
	body.Level = wire.CurrentLevel
	body.OS = "linux"
	body.Arch = "amd64"
	body.Facts = map[string]string{wire.FactUTCOffset: "+00:00"}
	body.FeatureAnswers = wire.AgentFeatures
	body.HaveMaterialVersions = b.store.Status().StatementVersions
	body.Readiness = &wire.CheckReadiness{Blockers: b.health.Blockers()}
	body.Releases = agent.BuildReleaseReport(b.releases, b.health)
	return body
}

func (b *boot) readSigners() {
	b.readingSigners.Lock()
	defer b.readingSigners.Unlock()
	fingerprints, kinds, err := agent.BuildSignerReport(b.data, filepath.Dir(b.data), b.store.MachineID(), b.runner.SigningKey)
	b.noteProblem(err)
	b.signers.Store(&wire.CheckBody{SignerFingerprints: fingerprints, SignerKinds: kinds})
	b.reportSoon()
}

func (b *boot) followLists(text []byte, byFullSigner func() bool) error {
	update, err := teamlist.ParseUpdate(text)
	if err != nil {
		return nil // the order brings no list
	}

	noLogins := func(signerfile.TeamList) error { return nil }
	changed, err := signers.ApplyDelivery(b.ctx, b.data, signers.TeamListDelivery{Update: update, IsFromFullSigner: byFullSigner, UpdateAuthorizedKeys: noLogins})
	if changed {
		b.readSigners()
	}
	if errors.Is(err, teamlist.ErrGap) {
		return &order.NotStartedError{State: wire.OrderRefused, Code: wire.OrderListsMissing}
	}

	return nil
}

func (b *boot) dialForOrders() (order.PlaneClient, error) {
	client, cred, err := b.loop.SharedClient()
	if err != nil {
		return nil, err
	}
	return withReleases{plane.OrderClient{Client: client.(*plane.Client), Credential: cred}, b}, nil
}

// withReleases adds the machine's versions to each result.
type withReleases struct {
	order.PlaneClient
	boot *boot
}

func (p withReleases) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	if r.State == wire.OrderDone {
		r.Releases = agent.BuildReleaseReport(p.boot.releases, p.boot.health)
	}
	return p.PlaneClient.ReportOrder(ctx, id, r)
}

func (b *boot) releaseChecks() (checks []health.Check) {
	for _, v := range b.releases.Current() {
		if v.CheckedByScript {
			run := func(context.Context) health.Outcome { return b.runCheck(v) }
			checks = append(checks, health.Check{Name: "release/" + v.String(), Timeout: time.Minute, Run: run})
		}
	}
	return checks
}

func (b *boot) runCheck(v release.Version) health.Outcome {
	stored, _, err := b.releases.ReadHealthScript(v)
	now := order.Clocks{Machine: time.Now(), Plane: time.Now()}
	switch {
	case err != nil:
		return health.CannotStartOutcome(err)
	case order.CheckAuthorStillValid(b.readableSigners, b.runner.Gate.AudienceKey.Audience, stored.AuthorFingerprint(), &v.ReleaseMark, now) != nil:
		return health.Outcome{State: wire.HealthStopped}
	case b.program(v.Name).crashed:
		return health.Outcome{State: wire.HealthCritical}
	}
	return health.Outcome{State: wire.HealthOK}
}
