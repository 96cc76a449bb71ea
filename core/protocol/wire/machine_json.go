package wire

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
)

// AppendJSON appends the JSON encoding of m. The output matches encoding/json with HTML escaping off, but is
// produced several times faster, which matters for long lists. FuzzMachineJSON fails if a field is missing
// here.
func (m *Machine) AppendJSON(to []byte) []byte {
	b := jsonBuffer(to).raw("{")
	if m.Schema != "" {
		b = b.str(`"schema":`, m.Schema).raw(",")
	}
	b = b.str(`"id":`, m.ID).str(`,"name":`, m.Name).str(`,"owner":`, m.Owner).stringMap(`,"labels":`, m.Labels)
	b = b.str(`,"presence":`, m.Presence).timeOrNull(`,"last_check":`, m.LastCheck)
	b = b.floatOrNull(`,"last_check_age_s":`, m.LastCheckAgeS).floatOrNull(`,"interval_s":`, &m.IntervalS)

	l := &m.Lifecycle
	b = b.str(`,"lifecycle":{"state":`, l.State).strOrNull(`,"said":`, l.LastSaidState).strOrNull(`,"reason":`, l.Reason).timeOrNull(`,"since":`, l.Since)
	b = jsonArray(b.str(`},"readiness":{"state":`, m.Readiness.State).raw(`,"blockers":`), m.Readiness.Blockers, jsonBuffer.blocker)
	b = b.timeOrNull(`,"at":`, m.Readiness.At).bool(`},"accepting":`, m.Accepting)

	c := &m.Credential
	b = b.str(`,"credential":{"kind":`, c.Kind).int(`,"generation":`, c.Generation).bool(`,"next_pending":`, c.NextPending)
	b = b.timeOrNull(`,"issued_at":`, c.IssuedAt).timeOrNull(`,"expires_at":`, c.ExpiresAt).timeOrNull(`,"staged_at":`, c.NextStagedAt)
	b = b.timeOrNull(`,"behind_at":`, c.BehindAt).timeOrNull(`,"barred_at":`, c.BarredAt).raw(`},"agent":`).agent(&m.Agent)
	if a := m.Admission; a != nil {
		b = b.timeOrNull(`,"admission":{"expires_at":`, &a.ExpiresAt).bool(`,"expired":`, a.Expired).raw("}")
	}
	if len(m.SealedAudienceKey) > 0 {
		b = b.raw(`,"sealed_address":`).marshalFallback(m.SealedAudienceKey)
	}

	b = b.int(`,"orders":{"waiting":`, int64(m.Orders.Waiting)).int(`,"running":`, int64(m.Orders.Running))
	b = b.raw(`},"requests":`).requests(&m.Requests).bool(`,"clone_suspected":`, m.CloneSuspected)
	if c := m.Capacity; c != nil {
		b = b.int(`,"capacity":{"cpus":`, int64(c.CPUs)).floatOrNull(`,"load":`, &c.Load).int(`,"memory_free_bytes":`, c.MemoryBytes)
		b = b.int(`,"disk_free_bytes":`, c.DiskBytes).int(`,"sessions":`, int64(c.Sessions)).int(`,"orders":`, int64(c.Orders)).raw("}")
	}
	if len(m.Facts) > 0 {
		b = b.stringMap(`,"facts":`, m.Facts)
	}
	if len(m.Releases) > 0 {
		b = jsonArray(b.raw(`,"releases":`), m.Releases, jsonBuffer.release)
	}
	return b.raw("}")
}

// jsonBuffer is a buffer for building JSON. Its methods append their "before" argument verbatim, followed by
// the encoded value.
type jsonBuffer []byte

func (b jsonBuffer) blocker(x Blocker) jsonBuffer {
	b = b.str(`{"code":`, x.Code).str(`,"severity":`, x.Severity).str(`,"detail":`, x.Detail).str(`,"remedy":`, x.Remedy)
	return b.timeOrNull(`,"since":`, x.Since).raw("}")
}

func (b jsonBuffer) release(r MachineRelease) jsonBuffer {
	b = b.str(`{"name":`, r.Name).str(`,"version":`, r.Version).int(`,"number":`, r.Number)
	if r.Unhealthy {
		b = b.raw(`,"unhealthy":true`)
	}
	if r.HealthCheckStopped {
		b = b.raw(`,"check_stopped":true`)
	}
	if r.CheckUnboundToAuthor {
		b = b.raw(`,"check_unbound":true`)
	}

	if r.EachEntryNumber != 0 {
		b = strconv.AppendInt(b.raw(`,"entry":`), r.EachEntryNumber, 10)
	}

	return b.raw("}")
}

func (b jsonBuffer) agent(a *MachineAgent) jsonBuffer {
	b = b.str(`{"version":`, a.Version).str(`,"os":`, a.OS).str(`,"arch":`, a.Arch).str(`,"scope":`, a.Scope).str(`,"service_manager":`, a.ServiceManager)
	if a.CheckURL != "" {
		b = b.str(`,"check_url":`, a.CheckURL)
	}
	if len(a.FeatureAnswers) > 0 {
		b = jsonArray(b.raw(`,"answers":`), a.FeatureAnswers, func(b jsonBuffer, s string) jsonBuffer { return b.str("", s) })
	}
	if a.Proxy {
		b = b.raw(`,"proxy":true`)
	}

	if len(a.VendorPlugins) > 0 {
		b = jsonArray(b.raw(`,"plugins":`), a.VendorPlugins, jsonBuffer.plugin)
	}
	if a.Level != LevelUnstated {
		b = b.raw(`,"level":`).raw(a.Level.String())
	}

	return b.raw("}")
}

func (b jsonBuffer) plugin(p MachinePlugin) jsonBuffer {
	return b.str(`{"name":`, p.Name).str(`,"version":`, p.Version).str(`,"sha256":`, p.SHA256).raw("}")
}

func (b jsonBuffer) requests(r *MachineRequests) jsonBuffer {
	b = b.timeOrNull(`{"logs":`, r.Logs).timeOrNull(`,"rotate":`, r.Rotate)
	if r.RotateToKind != nil {
		b = b.str(`,"rotate_kind":`, *r.RotateToKind)
	}
	if r.ProbeRequestedAt != nil {
		b = b.timeOrNull(`,"probe":`, r.ProbeRequestedAt)
	}
	return b.raw("}")
}

func (b jsonBuffer) stringMap(before string, labels map[string]string) jsonBuffer {
	if b = b.raw(before); labels == nil {
		return b.raw("null")
	}

	keys := make([]string, 0, 8)
	for k := range labels {
		keys = append(keys, k)
	}

	slices.Sort(keys)
	b, comma := b.raw("{"), ""
	for _, k := range keys {
		b, comma = b.str(comma, k).str(":", labels[k]), ","
	}

	return b.raw("}")
}

func jsonArray[T any](b jsonBuffer, all []T, element func(jsonBuffer, T) jsonBuffer) jsonBuffer {
	if all == nil {
		return b.raw("null")
	}
	b, comma := b.raw("["), ""
	for _, v := range all {
		b, comma = element(b.raw(comma), v), ","
	}
	return b.raw("]")
}

func (b jsonBuffer) raw(s string) jsonBuffer { return append(b, s...) }
func (b jsonBuffer) bool(before string, v bool) jsonBuffer {
	return strconv.AppendBool(b.raw(before), v)
}
func (b jsonBuffer) int(before string, v int64) jsonBuffer {
	return strconv.AppendInt(b.raw(before), v, 10)
}

func (b jsonBuffer) str(before, s string) jsonBuffer {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return b.raw(before).marshalFallback(s)
		}
	}
	return append(append(append(b.raw(before), '"'), s...), '"')
}

func (b jsonBuffer) strOrNull(before string, s *string) jsonBuffer {
	if s == nil {
		return b.raw(before).raw("null")
	}
	return b.str(before, *s)
}

func (b jsonBuffer) timeOrNull(before string, t *Time) jsonBuffer {
	if t == nil {
		return b.raw(before).raw("null")
	}
	return t.appendJSON(b.raw(before))
}

func (b jsonBuffer) floatOrNull(before string, f *float64) jsonBuffer {
	switch b = b.raw(before); {
	case f == nil:
		return b.raw("null")
	case *f == 0 || (*f >= 1e-6 && *f < 1e21): // encoding/json writes no exponent in this range
		return strconv.AppendFloat(b, *f, 'f', -1, 64)
	}
	return b.marshalFallback(*f)
}

// marshalFallback falls back to encoding/json for a value that the fast path cannot encode. A number that JSON cannot
// hold becomes null.
func (b jsonBuffer) marshalFallback(v any) jsonBuffer {
	out := bytes.NewBuffer(b)
	enc := json.NewEncoder(out)
	if enc.SetEscapeHTML(false); enc.Encode(v) != nil {
		return b.raw("null")
	}
	return bytes.TrimSuffix(out.Bytes(), []byte("\n"))
}
