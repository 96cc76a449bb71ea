package main

import (
	"context"
	"errors"
	"sync"
	"time"

	agent "fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/core/protocol/wire"
)

const samplesPerInterval = 10

// sample holds the measurements for one tenth of a check-in interval.
type sample struct {
	AtS     float64 `json:"at_s"` // end of the sample, in seconds since the measurement began
	LengthS float64 `json:"length_s"`

	Answered   int     `json:"answered"`
	Busy       int     `json:"busy"`       // checks that got 503 or 429
	Unanswered int     `json:"unanswered"` // check-ins whose connection failed
	P50Ms      float64 `json:"p50_ms"`     // median latency of answered check-ins, including handshakes
	P99Ms      float64 `json:"p99_ms"`

	Commands       int     `json:"commands"` // successful commands run by simulated people
	FailedCommands int     `json:"failed_commands"`
	CommandP99Ms   float64 `json:"command_p99_ms"`

	PlaneCores    float64          `json:"plane_cores"`
	DatabaseCores float64          `json:"database_cores"`
	PlaneBytes    int64            `json:"plane_memory_bytes"`
	DatabaseBytes int64            `json:"database_memory_bytes"`
	Tables        map[string]int64 `json:"table_bytes,omitempty"` // table sizes including indexes; read once per interval

	Wrong   wrong  `json:"wrong"`
	Refusal string `json:"refusal,omitempty"` // the error of the last refused check-in
}

// rate returns the checks that machines attempted per second.
func (s sample) rate() float64 { return float64(s.Answered+s.Busy+s.Unanswered) / s.LengthS }

// wrong counts the plane's mistakes. loadgen can detect them because it knows each machine's true state.
type wrong struct {
	Absent     int `json:"absent"`     // peak number of running machines not reported as present
	Clones     int `json:"clones"`     // peak number of machines suspected of being clones
	Refused    int `json:"refused"`    // checks that got an error other than "busy"
	Doubled    int `json:"doubled"`    // orders that were offered again after they had finished; counted at the end
	Unfinished int `json:"unfinished"` // open orders, plus machines with an open request; counted at the end
}

// meter collects the current sample. It is safe for concurrent use.
type meter struct {
	mu                 sync.Mutex
	now                sample
	checkIns, commands []time.Duration
}

func (m *meter) recordCheckIn(took time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	var refusal *agent.Refusal
	switch {
	case err == nil:
		m.checkIns = append(m.checkIns, took)
	case !errors.As(err, &refusal):
		m.now.Unanswered++
	case refusal.Code == wire.CodeBusy:
		m.now.Busy++
	default:
		m.now.Wrong.Refused++
		m.now.Refusal = err.Error()
	}
}

func (m *meter) commanded(took time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		m.now.FailedCommands++
		return
	}
	m.commands = append(m.commands, took)
}

func (m *meter) saw(absent, clones int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := &m.now.Wrong
	w.Absent, w.Clones = max(w.Absent, absent), max(w.Clones, clones)
}

// take returns the current sample and begins the next one.
func (m *meter) take() sample {
	m.mu.Lock()
	s, checkIns, commands := m.now, m.checkIns, m.commands
	m.now, m.checkIns, m.commands = sample{}, nil, nil
	m.mu.Unlock()
	s.Answered, s.P50Ms, s.P99Ms = len(checkIns), swarm.Percentile(checkIns, 50), swarm.Percentile(checkIns, 99)
	s.Commands, s.CommandP99Ms = len(commands), swarm.Percentile(commands, 99)
	return s
}

// record takes samples until ctx ends. The last sample can be very short.
func (r *run) record(ctx context.Context, began time.Time) (all []sample) {
	r.meter.take()
	last := began
	plane, database := r.site.usage()
	for ended := false; !ended; {
		ended = sleep(ctx, time.Until(last.Add(r.interval/samplesPerInterval))) != nil
		s, now := r.meter.take(), time.Now()
		p, d := r.site.usage()
		s.AtS, s.LengthS = now.Sub(began).Seconds(), now.Sub(last).Seconds()
		s.PlaneCores, s.PlaneBytes = max(0, p.CPU-plane.CPU).Seconds()/s.LengthS, p.Memory
		s.DatabaseCores, s.DatabaseBytes = max(0, d.CPU-database.CPU).Seconds()/s.LengthS, d.Memory
		if len(all)%samplesPerInterval == 0 || ended {
			s.Tables = r.site.tables()
		}
		all, last, plane, database = append(all, s), now, p, d
	}

	return all
}
