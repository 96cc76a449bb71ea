package swarm

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	agent "fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/wire"
)

// Machine is one machine of a swarm.
type Machine struct {
	ID    string
	Store *credential.Store
	Certs *certificate.Store

	lastCheckIn atomic.Int64 // time of the last answered check-in, in Unix nanoseconds
	widest      atomic.Int64 // longest time between two answered check-ins since Swarm.Mark, in nanoseconds

	client atomic.Pointer[agent.Client] // the client of the last check-in
	work   work
	orders orderState

	switchOff atomic.Pointer[func()] // ends the current run of the agent, and waits for that
}

// Swarm is a group of running machines.
type Swarm struct {
	Machines []*Machine
	// Answered and Failed are the numbers of checks that succeeded and that failed.
	Answered, Failed atomic.Int64
	// Doubled counts the orders that the plane offered again after it had accepted their result.
	Doubled atomic.Int64
	// Claims counts the requests for an order, if the swarm has Options.Orders.
	Claims atomic.Int64

	options      Options
	checkInSlots chan struct{} // contains one element for each running check-in
	sharing      chan struct{} // replaces checkInSlots while the machines share connections
	separate     atomic.Bool
	transport    *http.Transport
	ctx          context.Context // ends when the swarm stops
	stop         context.CancelFunc
	wg           sync.WaitGroup
}

// Options describe a swarm.
type Options struct {
	// Connections is the number of connections that the machines share, until Swarm.Separate.
	Connections int
	// Over is the period over which the starts of the machines are spread.
	Over time.Duration
	// OnCheckIn, if not nil, is called after each check-in, by many goroutines at once.
	OnCheckIn func(took time.Duration, err error)
	// Orders is optional. Without it, a machine reports every order as done without decrypting it.
	Orders *Orders
}

// maxCheckIns limits the concurrent check-ins of a swarm, because each needs a file descriptor.
const maxCheckIns = 3000

// Run starts the machines of p, evenly spread over a period. They share the given number of
// connections.
func Run(p *Plane, connections int, over time.Duration) (*Swarm, error) {
	return Start(p, Options{Connections: connections, Over: over})
}

// Start starts the machines of p.
func Start(p *Plane, o Options) (*Swarm, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(p.Roots)) {
		return nil, errors.New("cannot parse the plane's root certificate")
	}

	s := &Swarm{
		options:      o,
		checkInSlots: make(chan struct{}, maxCheckIns),
		sharing:      make(chan struct{}, o.Connections),
		transport: &http.Transport{TLSClientConfig: planecert.Config(p.URL, p.Roots, roots),
			MaxConnsPerHost: o.Connections, MaxIdleConnsPerHost: o.Connections, MaxIdleConns: o.Connections, ResponseHeaderTimeout: 15 * time.Second,
			TLSHandshakeTimeout: 10 * time.Second, DisableCompression: true},
	}

	for _, doc := range p.machines {
		disk := newFiles()
		st := credential.Open(disk)
		if _, err := st.Install(&doc, false); err != nil {
			return nil, err
		}

		m := &Machine{ID: doc.MachineID, Store: st, Certs: certificate.Open(disk, st.MachineID)}
		if o.Orders != nil {
			if err := m.openJournal(); err != nil {
				return nil, err
			}
		}
		s.Machines = append(s.Machines, m)
	}

	s.Boot(o.Over)
	return s, nil
}

// Boot starts all machines of a stopped swarm, evenly spread over a period.
func (s *Swarm) Boot(over time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	s.ctx, s.stop = ctx, cancel
	began := time.Now()

	s.wg.Go(func() {
		for i, m := range s.Machines {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Until(began.Add(over / time.Duration(len(s.Machines)) * time.Duration(i)))):
				s.SwitchOn(m)
			}
		}
	})
}

// SwitchOn starts a machine that does not run.
func (s *Swarm) SwitchOn(m *Machine) {
	ctx, cancel := context.WithCancel(s.ctx)
	ended := make(chan struct{})
	m.switchOff.Store(new(func() {
		cancel()
		<-ended
	}))
	s.wg.Go(func() {
		defer close(ended)
		defer cancel()
		s.run(ctx, m)
	})
}

// SwitchOff stops a machine that has been started, without a last check-in.
func (m *Machine) SwitchOff() { (*m.switchOff.Load())() }

// run is one run of a machine's agent.
func (s *Swarm) run(ctx context.Context, m *Machine) {
	boot := rand.Text()
	answers := []string{wire.RequestLogs}
	if s.options.Orders != nil {
		answers = append(answers, wire.FeatureBatches)
	}

	loop := &checkin.Loop{Credentials: m.Store, Log: hclog.NewNullLogger(), BuildBody: func() wire.CheckBody {
		return wire.CheckBody{BootID: boot, HostName: "box", AgentVersion: "1", OS: "linux", Arch: "amd64", FeatureAnswers: answers,
			Level: wire.CurrentLevel, Readiness: &wire.CheckReadiness{Blockers: []wire.Blocker{}}}
	}, Dial: func(pl credential.PlaneConfig, gate *wire.CredentialGate) (checkin.PlaneClient, error) {
		return &counted{agent.NewWithTransport(&network{s: s}, pl, gate), s, m}, nil
	}, MutualTLS: &checkin.MutualTLS{
		Certs: m.Certs,
		Dial: func(pl credential.PlaneConfig, gate *wire.CredentialGate, url string, source func() *tls.Certificate) (checkin.MutualTLSClient, error) {
			c, err := agent.NewMutual(pl, gate, proxy.Setting{},
				url, source) // with its own connections, because a connection's client certificate identifies the machine
			return &counted{c, s, m}, err
		},
	}}

	loop.OnAccepted = func(a *wire.CheckAnswer) { s.accepted(ctx, m, loop, a) }
	var orders sync.WaitGroup
	if s.options.Orders != nil {
		runner := s.newRunner(ctx, m, loop)
		loop.OnAccepted = func(a *wire.CheckAnswer) { runner.OnCheckIn(a.OrdersWaiting) }
		orders.Go(func() { runner.Run(ctx) })
	}

	loop.Init()
	loop.Run(ctx)
	orders.Wait()
	if c := m.client.Load(); c != nil {
		c.Close()
	}
}

// Stop stops all machines without a last check-in, as a power cut does.
func (s *Swarm) Stop() {
	s.stop()
	s.wg.Wait()
	s.transport.CloseIdleConnections()
}

// Mark starts the measurement whose result Widest returns.
func (s *Swarm) Mark() {
	for _, m := range s.Machines {
		m.widest.Store(0)
	}
}

// Widest returns the longest time that a machine has waited for an answered check-in since
// Mark.
func (s *Swarm) Widest() time.Duration {
	var most int64
	for _, m := range s.Machines {
		most = max(most, m.widest.Load(), time.Now().UnixNano()-m.lastCheckIn.Load())
	}
	return time.Duration(most)
}

// counted is the client of one machine. It also counts the check-ins.
type counted struct {
	*agent.Client
	s *Swarm
	m *Machine
}

func (c *counted) CheckIn(ctx context.Context, cred credential.Credential, mark wire.CheckInHeader, body []byte) (*wire.CheckAnswer, error) {
	began := time.Now()
	c.m.client.Store(c.Client)

	// Wait for a free slot here, before the check-in's deadline begins. Otherwise, check-ins would time out while they wait
	// for a shared connection, and each time-out would cost a new handshake.
	turns := c.s.sharing
	if c.s.separate.Load() {
		turns = c.s.checkInSlots
	}

	turns <- struct{}{}
	a, err := c.Client.CheckIn(ctx, cred, mark, body)
	<-turns
	if f := c.s.options.OnCheckIn; f != nil && ctx.Err() == nil {
		f(time.Since(began), err)
	}
	if err != nil {
		c.s.Failed.Add(1)
		return nil, err
	}

	c.s.Answered.Add(1)
	now := time.Now().UnixNano()
	if last := c.m.lastCheckIn.Swap(now); last != 0 {
		c.m.widest.Store(max(c.m.widest.Load(), now-last))
	}

	return a, nil
}
