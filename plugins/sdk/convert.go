package sdk

import (
	"io/fs"
	"math"
	"strings"
	"time"

	hostv1 "fleet.example/fleet/plugins/proto/fleet/host/v1"
	probev1 "fleet.example/fleet/plugins/proto/fleet/probe/v1"
	servicev1 "fleet.example/fleet/plugins/proto/fleet/service/v1"
	transportv1 "fleet.example/fleet/plugins/proto/fleet/transport/v1"
)

// enumTable maps the constants of this package to protobuf enums. A constant that is not in the
// table is converted to the enum's zero value.
type enumTable[W comparable, E comparable] []struct {
	value W
	enum  E
}

func (t enumTable[W, E]) toProto(w W) (e E) {
	for _, r := range t {
		if r.value == w {
			return r.enum
		}
	}
	return e
}

func (t enumTable[W, E]) fromProto(e E, otherwise W) W {
	for _, r := range t {
		if r.enum == e {
			return r.value
		}
	}
	return otherwise
}

var privileges = enumTable[Privilege, hostv1.Privilege]{
	{PrivilegeNone, hostv1.Privilege_PRIVILEGE_NONE},
	{PrivilegeSudo, hostv1.Privilege_PRIVILEGE_SUDO},
	{PrivilegeRoot, hostv1.Privilege_PRIVILEGE_ROOT},
}

var phases = enumTable[Phase, hostv1.Phase]{
	{PhaseUnconfirmed, hostv1.Phase_PHASE_UNCONFIRMED},
	{PhaseExamine, hostv1.Phase_PHASE_EXAMINE},
	{PhaseChange, hostv1.Phase_PHASE_CHANGE},
	{PhaseResident, hostv1.Phase_PHASE_RESIDENT},
}

var scopes = enumTable[Scope, servicev1.Scope]{
	{ScopeUser, servicev1.Scope_SCOPE_USER},
	{ScopeSystem, servicev1.Scope_SCOPE_SYSTEM},
}

var states = enumTable[State, servicev1.State]{
	{StateRunning, servicev1.State_STATE_RUNNING},
	{StateStarting, servicev1.State_STATE_STARTING},
	{StateStopped, servicev1.State_STATE_STOPPED},
	{StateFailed, servicev1.State_STATE_FAILED},
	{StateAbsent, servicev1.State_STATE_ABSENT},
}

var severities = enumTable[Severity, probev1.Severity]{
	{SeverityBlock, probev1.Severity_SEVERITY_BLOCK},
	{SeverityWarn, probev1.Severity_SEVERITY_WARN},
}

var families = enumTable[string, transportv1.AddressFamily]{
	{"inet", transportv1.AddressFamily_ADDRESS_FAMILY_INET},
	{"inet6", transportv1.AddressFamily_ADDRESS_FAMILY_INET6},
}

func factsToWire(f Facts) *hostv1.Facts {
	p := &hostv1.Facts{
		Os: f.OS, Arch: f.Arch, OsRelease: f.OSRelease, Init: f.Init,
		Uid: f.UID, User: f.User, Home: f.Home,
		Privilege: privileges.toProto(f.Privilege), Phase: phases.toProto(f.Phase),
		DataDir: f.DataDir, CredentialWriteError: f.CredentialWriteError,
		Scope: string(f.Scope), ServiceManager: f.ServiceManager, ServiceNeeds: f.ServiceNeeds,
	}

	if f.ClockOffset != nil {
		ms := f.ClockOffset.Milliseconds()
		p.ClockOffsetMs = &ms
	}

	return p
}

func factsFromWire(p *hostv1.Facts) Facts {
	f := Facts{
		OS: p.GetOs(), Arch: p.GetArch(), OSRelease: p.GetOsRelease(), Init: p.GetInit(),
		UID: p.GetUid(), User: p.GetUser(), Home: p.GetHome(),
		Privilege: privileges.fromProto(p.GetPrivilege(), PrivilegeNone),
		Phase:     phases.fromProto(p.GetPhase(), PhaseUnconfirmed),
		DataDir:   p.GetDataDir(), CredentialWriteError: p.GetCredentialWriteError(),
		Scope: Scope(p.GetScope()), ServiceManager: p.GetServiceManager(), ServiceNeeds: p.GetServiceNeeds(),
	}

	if p != nil && p.ClockOffsetMs != nil {
		d := durationFromMillis(p.GetClockOffsetMs())
		f.ClockOffset = &d
	}

	return f
}

// durationFromMillis converts milliseconds to a duration. It limits values that would
// overflow.
func durationFromMillis(ms int64) time.Duration {
	const most = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(max(ms, -most), most)) * time.Millisecond
}

// ceilMillis converts a duration to milliseconds. It rounds up, so that a short timeout never becomes 0, which
// would disable the timeout.
func ceilMillis(d time.Duration) uint32 {
	return uint32(min(max((d+time.Millisecond-1)/time.Millisecond, 0), 1<<31))
}

func specToWire(s Spec) *servicev1.Spec {
	return &servicev1.Spec{
		Name: s.Name, Scope: scopes.toProto(s.Scope), User: s.User, Argv: s.Argv,
		DataDir: s.DataDir, RuntimeDir: s.RuntimeDir, LogFile: s.LogFile, Latch: s.Latch,
		StartTimeoutS: ceilSeconds(s.StartTimeout), StopTimeoutS: ceilSeconds(s.StopTimeout), Details: s.Details,
	}
}

func specFromWire(p *servicev1.Spec) Spec {
	return Spec{
		Name: p.GetName(), Scope: scopes.fromProto(p.GetScope(), ""), User: p.GetUser(), Argv: p.GetArgv(),
		DataDir: p.GetDataDir(), RuntimeDir: p.GetRuntimeDir(), LogFile: p.GetLogFile(), Latch: p.GetLatch(),
		StartTimeout: time.Duration(p.GetStartTimeoutS()) * time.Second,
		StopTimeout:  time.Duration(p.GetStopTimeoutS()) * time.Second,
		Details:      p.GetDetails(),
	}
}

// ceilSeconds converts a duration to seconds. It rounds up, so that a short timeout never becomes 0, which would
// disable the timeout.
func ceilSeconds(d time.Duration) uint32 {
	return uint32(min(max((d+time.Second-1)/time.Second, 0), math.MaxUint32))
}

func detectionToWire(d Detection) *servicev1.DetectResponse {
	p := &servicev1.DetectResponse{
		Score: uint32(min(max(d.Score, 0), 100)), Reason: d.Reason, SparesSessions: d.SparesSessions,
		LatchAware: d.LatchAware, Logs: d.Logs, Linger: d.Linger, Version: d.Version, Details: d.Details,
	}
	for _, s := range d.Scopes {
		p.Scopes = append(p.Scopes, scopes.toProto(s))
	}
	return p
}

func detectionFromWire(p *servicev1.DetectResponse) Detection {
	d := Detection{
		Score: int(min(p.GetScore(), 100)), Reason: p.GetReason(), SparesSessions: p.GetSparesSessions(),
		LatchAware: p.GetLatchAware(), Logs: p.GetLogs(), Linger: p.GetLinger(), Version: p.GetVersion(), Details: p.GetDetails(),
	}
	for _, s := range p.GetScopes() {
		if w := scopes.fromProto(s, ""); w != "" {
			d.Scopes = append(d.Scopes, w)
		}
	}
	return d
}

func renderedToWire(r Rendered) *servicev1.RenderResponse {
	p := &servicev1.RenderResponse{
		Unit: r.Unit, Caveats: r.Caveats, StartArgv: r.StartArgv, StopArgv: r.StopArgv, RestartArgv: r.RestartArgv,
	}
	for _, f := range r.Files {
		p.Files = append(p.Files, &servicev1.File{
			Path: f.Path, Mode: ModeToWire(f.Mode), Owner: f.Owner, Content: f.Content,
		})
	}
	return p
}

func renderedFromWire(p *servicev1.RenderResponse) Rendered {
	r := Rendered{
		Unit: p.GetUnit(), Caveats: p.GetCaveats(),
		StartArgv: p.GetStartArgv(), StopArgv: p.GetStopArgv(), RestartArgv: p.GetRestartArgv(),
	}
	for _, f := range p.GetFiles() {
		r.Files = append(r.Files, File{
			Path: f.GetPath(), Mode: modeFromWire(f.GetMode()), Owner: f.GetOwner(), Content: f.GetContent(),
		})
	}
	return r
}

func statusToWire(s Status) *servicev1.StatusResponse {
	p := &servicev1.StatusResponse{
		State: states.toProto(s.State), Pid: uint32(max(s.PID, 0)), AtBoot: s.AtBoot,
		Detail: strings.ToValidUTF8(s.Detail, "\uFFFD"), // the text can have any encoding, but protobuf requires UTF-8
	}

	if !s.Since.IsZero() {
		p.SinceS = s.Since.Unix()
	}

	if s.LastExit != nil {
		e := int32(*s.LastExit)
		p.LastExit = &e
	}

	return p
}

func statusFromWire(p *servicev1.StatusResponse) Status {
	s := Status{
		State: states.fromProto(p.GetState(), StateUnknown), PID: int(p.GetPid()), AtBoot: p.GetAtBoot(), Detail: p.GetDetail(),
	}
	if p.GetSinceS() != 0 {
		s.Since = time.Unix(p.GetSinceS(), 0).UTC()
	}
	if p.LastExit != nil {
		e := int(p.GetLastExit())
		s.LastExit = &e
	}
	return s
}

func hopToWire(h Hop) *transportv1.Hop {
	return &transportv1.Hop{Id: h.ID, Host: h.Host, Port: uint32(max(h.Port, 0)), User: h.User,
		KeyExchanges: h.KeyExchanges, Ciphers: h.Ciphers, Macs: h.MACs, ConnectTimeoutMs: ceilMillis(h.ConnectTimeout), Login: h.Login}
}

func hopFromWire(p *transportv1.Hop) Hop {
	return Hop{ID: p.GetId(), Host: p.GetHost(), Port: int(p.GetPort()), User: p.GetUser(),
		KeyExchanges: p.GetKeyExchanges(), Ciphers: p.GetCiphers(), MACs: p.GetMacs(),
		ConnectTimeout: durationFromMillis(int64(p.GetConnectTimeoutMs())), Login: p.GetLogin()}
}

func hopsToWire(hs []Hop) (ps []*transportv1.Hop) {
	for _, h := range hs {
		ps = append(ps, hopToWire(h))
	}
	return ps
}

func hopsFromWire(ps []*transportv1.Hop) (hs []Hop) {
	for _, p := range ps {
		hs = append(hs, hopFromWire(p))
	}
	return hs
}

// ModeToWire returns the POSIX permission bits of a mode, including setuid, setgid
// and sticky.
func ModeToWire(m fs.FileMode) uint32 {
	w := uint32(m.Perm())
	if m&fs.ModeSetuid != 0 {
		w |= 0o4000
	}
	if m&fs.ModeSetgid != 0 {
		w |= 0o2000
	}
	if m&fs.ModeSticky != 0 {
		w |= 0o1000
	}
	return w
}

func modeFromWire(w uint32) fs.FileMode {
	m := fs.FileMode(w & 0o777)
	if w&0o4000 != 0 {
		m |= fs.ModeSetuid
	}
	if w&0o2000 != 0 {
		m |= fs.ModeSetgid
	}
	if w&0o1000 != 0 {
		m |= fs.ModeSticky
	}
	return m
}
