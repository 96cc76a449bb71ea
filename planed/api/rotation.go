package api

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// A drill is a practice rotation of the gate token. Its duration is limited, because the plane accepts two
// tokens while it runs.
const (
	defaultDrillDuration = 10 * time.Minute
	maxDrillDuration     = 24 * time.Hour
)

// RegisterRotation registers a rotation engine with the API. It must be called before Handler.
func (a *API) RegisterRotation(e *rotation.Engine) {
	a.rotationEngines[e.SettingKind] = e
	a.metrics.registerRotation(e, a.Now)
}

func (a *API) rotationEngine(c *call) (*rotation.Engine, error) {
	kind := c.r.PathValue("kind")
	e := a.rotationEngines[kind]
	switch {
	case e != nil:
		return e, nil
	case kind == wire.MaterialGate:
		return nil, &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: "this plane has no gate token",
			Hint: "create a token with planed gate new FILE, then start the plane with planed serve --gate-token-file FILE"}}
	}
	return nil, &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "unknown material"}}
}

// getRotation handles GET /v1/rotations/{kind}.
func (a *API) getRotation(c *call) error {
	e, err := a.rotationEngine(c)
	if err != nil {
		return err
	}
	rotatesURL := a.RotatableURL != nil && e.SettingKind == wire.MaterialURL
	if rotatesURL && c.mayControlRotation(e.SettingKind) && a.RotatableURL.RecordOwnerReachedHost(c.r.Host) {
		e.Kick()
	}

	s, err := a.Store.RotationState(c.ctx(), e.SettingKind)
	if err != nil {
		return err
	}

	doc, err := a.rotationView(c.ctx(), e, s)
	if e.SettingKind == wire.MaterialURL && doc.Step == wire.StepWiden {
		doc.RequestHost = c.r.Host
	}
	if err == nil && e.SettingKind == wire.MaterialTrust {
		doc.OldRootTokens, err = a.tokensTrustingOldRoot(c)
	}

	return c.respondOrFail(doc, err)
}

// mayControlRotation reports whether the caller may start, advance or abort a rotation. Only owners may, and their tokens only for
// the gate token. A machine that misses a new URL or root can be lost, so that decision needs a person.
func (c *call) mayControlRotation(kind string) bool {
	if c.principal.Role != wire.RoleOwner {
		return false
	}
	return c.principal.Kind == "person" || kind == wire.MaterialGate
}

// controlRotation handles POST /v1/rotations/{kind}.
func (a *API) controlRotation(c *call) error {
	if !c.mayControlRotation(c.r.PathValue("kind")) {
		return errForbidden
	}

	e, err := a.rotationEngine(c)
	if err != nil {
		return err
	}

	var req wire.RotationRequest
	if err := c.decodeStrict(&req); err != nil {
		return err
	}

	if err := a.refreshSharedSettings(c); err != nil { // another replica may have just loaded a new root CA
		return err
	}

	change, err := a.parseRotationChange(c, e.SettingKind, req)
	if err != nil {
		return err
	}

	s, err := e.UpdateState(c.ctx(), c.credentialDigest, change)
	if err != nil {
		return err
	}

	return c.respondOrFail(a.rotationView(c.ctx(), e, s))
}

type rotationChange = func(*rotation.State) ([]audit.Event, error)

// parseRotationChange turns a request into a function that updates the rotation state.
func (a *API) parseRotationChange(c *call, kind string, req wire.RotationRequest) (rotationChange, error) {
	by, now := c.requester().AuditActor, a.Now()
	signing, err := a.verifyRotationStatement(c, kind, req)
	if err != nil {
		return nil, err
	}

	skipped := int64(0)
	// Skip the versions that machines have already reported. Never skip the statement's own version, so that a report
	// that arrived after the signing cannot invalidate the statement.
	if signing != nil {
		high, err := a.highestSettingVersionSeen(c.ctx(), kind)
		if err != nil {
			return nil, err
		}
		skipped = min(signing.Version-1, high)
	}

	for _, who := range req.LeaveBehind {
		if err := a.checkLeaveBehindArg(c.ctx(), who); err != nil {
			return nil, err
		}
	}

	switch req.Action {
	case wire.RotationStart:
		b := rotation.StartRequest{By: by, Drill: req.Drill, DrillDuration: defaultDrillDuration, SignedNewValue: signing}
		if req.MaxDrillS != 0 {
			b.DrillDuration = time.Duration(req.MaxDrillS * float64(time.Second))
		}
		isInRange := b.DrillDuration > 0 && b.DrillDuration <= maxDrillDuration
		lacksDrill := req.MaxDrillS != 0 && !req.Drill
		if !isInRange || lacksDrill {
			return nil, badRequestf("drill_s sets the length of a drill: it requires drill=true and must be at most %d seconds", int(maxDrillDuration.Seconds()))
		}

		return func(s *rotation.State) ([]audit.Event, error) {
			s.SkipPastVersion(skipped)
			ev, err := s.Start(b, now)
			if err != nil || len(req.LeaveBehind) == 0 {
				return ev, err
			}
			more, err := s.Exclude(by, req.LeaveBehind, now)
			return append(ev, more...), err
		}, nil
	case wire.RotationLeave:
		if len(req.LeaveBehind) == 0 {
			return nil, badRequestf(`"leave" must contain at least one machine ID or path`)
		}
		return func(s *rotation.State) ([]audit.Event, error) { return s.Exclude(by, req.LeaveBehind, now) }, nil
	case wire.RotationAbort:
		if len(req.LeaveBehind) > 0 {
			return nil, badRequestf(`the field "leave" is only allowed if "action" is "start" or "leave"`)
		}
		return func(s *rotation.State) ([]audit.Event, error) {
			s.SkipPastVersion(skipped)
			return s.Abort(by, signing, now)
		}, nil
	}

	return nil, badRequestf("unknown action %.32q", req.Action)
}

// checkLeaveBehindArg validates an argument of --leave. The argument must be something that a rotation can wait for: an
// existing machine, or a path that requires a gate token.
func (a *API) checkLeaveBehindArg(ctx context.Context, who string) error {
	if strings.HasPrefix(who, "/") {
		if slices.Contains(a.gatedPaths, who) {
			return nil
		}
		return badRequestf("%.64q is not a path that requires a gate token", who)
	}
	if !wire.IsMachineID(who) {
		return badRequestf("%.64q is not a machine ID", who)
	}
	_, err := a.Store.Machine(ctx, who)
	return wrapMachineNotFound(err, who)
}

// rotationView converts the state of a rotation into an API response.
func (a *API) rotationView(ctx context.Context, e *rotation.Engine, s rotation.State) (wire.MaterialRotation, error) {
	now := a.Now()
	doc := wire.MaterialRotation{Schema: wire.SchemaMaterialRotation, Kind: e.SettingKind, State: wire.RotationIdle, Version: s.CurrentVersion,
		TargetVersion: s.TargetVersion(), RetiringVersion: s.RetiringVersion(), Problem: e.LastPassError(),
		LeaveBehind: []string{}, Stragglers: []wire.RotationStraggler{}, MissedDrill: []wire.RotationStraggler{}, Replicas: []wire.RotationReplica{}}

	tally, err := a.Store.TallyMachinesByVersion(ctx, e.SettingKind, s.HasTargetValue, s.Excluded())
	if err != nil {
		return doc, err
	}

	callers, err := a.Store.RetiringUsesByPath(ctx, e.SettingKind)
	if err != nil {
		return doc, err
	}

	doc.MachineCounts = wire.RotationMachines{All: tally.Total, Moved: tally.OnTargetVersion, LeftBehind: tally.Excluded}
	f := rotation.Facts{MachinesBehind: tally.Behind, LastRetiringUseAt: tally.LastRetiringUseAt,
		UsesTrackedSince: a.Store.UsesTrackedSince(), QuietPeriod: e.QuietPeriod()}
	doc.OldVersionUses = wire.RotationUses{Count: tally.RetiringUses, NeededFlatS: e.QuietPeriod().Seconds()}
	for _, c := range callers {
		doc.OldVersionUses.Count += c.Uses
		if !s.IsExcluded(c.Path) && c.LastUseAt.After(f.LastRetiringUseAt) {
			f.LastRetiringUseAt = c.LastUseAt
		}
	}

	doc.OldVersionUses.LastUsedAt = wire.TimeOrNil(f.LastRetiringUseAt)
	replicas, err := a.Store.ReplicaReports(ctx, e.SettingKind, now.Add(-rotation.ReplicaTTL))
	if err != nil {
		return doc, err
	}

	for _, r := range replicas {
		doc.Replicas = append(doc.Replicas, wire.RotationReplica{ID: r.ReplicaID, AcceptedVersions: r.AcceptedVersions, ReportedAt: wire.Time{Time: r.At}})
	}

	if e.SettingKind != wire.MaterialGate {
		high, err := a.highestSettingVersionSeen(ctx, e.SettingKind)
		if err != nil {
			return doc, err
		}
		a.addNextStatementInputs(&doc, s, high)
	}

	r := s.Run
	if r == nil {
		return doc, nil
	}

	doc.State, doc.StartedBy = r.Outcome, r.StartedBy
	doc.FromVersion, doc.ToVersion = r.FromVersion, r.ToVersion
	doc.Drill, doc.RollingBack = r.Drill, r.RollingBack
	doc.StartedAt, doc.StepStartedAt = wire.TimeOrNil(r.StartedAt), wire.TimeOrNil(r.StepStartedAt)
	doc.RefusalProvedAt, doc.EndedAt = wire.TimeOrNil(r.RefusalProvedAt), wire.TimeOrNil(r.EndedAt)
	doc.LeaveBehind = append(doc.LeaveBehind, r.Excluded...)
	if !s.Running() {
		return doc, a.addDrillStragglers(ctx, &doc, r.DrillStragglers)
	}

	doc.State, doc.Step = wire.RotationRunning, r.Step
	quiet := now.Sub(s.UnusedSince(f))
	doc.OldVersionUses.FlatForS = max(0, quiet.Round(time.Millisecond).Seconds())

	recent := now.Add(-e.QuietPeriod())
	if err := a.addStragglers(ctx, &doc, s, recent); err != nil {
		return doc, err
	}

	for _, c := range callers {
		if c.LastUseAt.After(recent) {
			doc.Stragglers = append(doc.Stragglers, wire.RotationStraggler{Endpoint: c.Path, OldVersionUses: c.Uses,
				LastUsed: wire.TimeOrNil(c.LastUseAt), LeftBehind: s.IsExcluded(c.Path)})
		}
	}

	if r.RollingBack {
		if err := a.addDrillStragglers(ctx, &doc, r.DrillStragglers); err != nil {
			return doc, err
		}
	}

	f.RecordReplicas(r, replicas)
	doc.WaitingFor = s.WaitsFor(f, now)
	if e.SettingKind == wire.MaterialURL && r.Step == wire.StepWiden {
		doc.WaitingFor = "an owner to run fleet rotate url and reach the plane at " + doc.ToValue
	}

	return doc, nil
}

// addStragglers lists the machines that still use the old version and so keep the rotation from finishing.
// Machines that were excluded with --leave are listed too, and marked as such.
func (a *API) addStragglers(ctx context.Context, doc *wire.MaterialRotation, s rotation.State, recent time.Time) error {
	full := errors.New("enough")
	err := a.Store.EachMachine(ctx, func(r *machine.Row) error {
		used := r.RetiringUsesOf(doc.Kind).LastAt
		usesBoth := used.After(recent) && used.After(r.LastCheckIn)
		if s.HasTargetValue(r.MaterialVersion(doc.Kind)) && !usesBoth {
			return nil
		}
		if len(doc.Stragglers) == rotation.MaxListed {
			return full
		}
		doc.Stragglers = append(doc.Stragglers, a.stragglerView(doc.Kind, r, s.IsExcluded(r.ID)))
		return nil
	})
	if errors.Is(err, full) {
		return nil
	}

	return err
}

func (a *API) stragglerView(kind string, r *machine.Row, left bool) wire.RotationStraggler {
	m, uses := a.machineView(r), r.RetiringUsesOf(kind)
	return wire.RotationStraggler{Machine: m.ID, Name: m.Name, Presence: m.Presence, LastCheckIn: m.LastCheck, Version: r.MaterialVersion(kind),
		OldVersionUses: uses.Count, LastUsed: wire.TimeOrNil(uses.LastAt), LeftBehind: left}
}

// addDrillStragglers lists the machines and API paths that kept using the old gate token during a drill.
func (a *API) addDrillStragglers(ctx context.Context, doc *wire.MaterialRotation, names []string) error {
	for _, who := range names {
		if strings.HasPrefix(who, "/") {
			doc.MissedDrill = append(doc.MissedDrill, wire.RotationStraggler{Endpoint: who})
			continue
		}

		r, err := a.Store.Machine(ctx, who)
		_, isDeleted := errors.AsType[*store.MachineDeletedError](err)
		switch {
		case errors.Is(err, store.ErrNotFound), isDeleted:
			continue
		case err != nil:
			return err
		}

		doc.MissedDrill = append(doc.MissedDrill, a.stragglerView(doc.Kind, r, false))
	}

	return nil
}
