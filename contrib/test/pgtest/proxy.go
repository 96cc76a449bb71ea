package pgtest

import (
	"net"
	"sync"
	"time"
)

// Proxy forwards TCP connections to a server, and simulates network faults. It is safe for concurrent use.
type Proxy struct {
	// Addr is the address of the proxy, as host:port.
	Addr string

	listener net.Listener
	running  sync.WaitGroup

	mu      sync.Mutex
	changed sync.Cond
	targets []string
	turn    int
	conns   map[net.Conn]bool
	faults  faults
}

type faults struct {
	cut, hang bool
	delay     time.Duration
	cutIf     func(toServer bool, data []byte) bool
}

// StartProxy starts a proxy on 127.0.0.1 for the server at target.
func StartProxy(target string) (*Proxy, error) { return StartBalancer("127.0.0.1:0", target) }

// StartBalancer starts a proxy at addr that distributes connections round-robin over the reachable targets.
func StartBalancer(addr string, targets ...string) (*Proxy, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}

	p := &Proxy{Addr: l.Addr().String(), listener: l, targets: targets, conns: map[net.Conn]bool{}}
	p.changed.L = &p.mu
	p.running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { p.serve(client) })
		}
	})

	return p, nil
}

// Cut closes all connections. Until Heal is called, the proxy also closes each new one.
func (p *Proxy) Cut() { p.set(faults{cut: true}) }

// Hang keeps connections open, but forwards neither data nor disconnects until Heal is called.
func (p *Proxy) Hang() { p.set(faults{hang: true}) }

// Delay holds back each chunk of data from the server for d, until Heal is called.
func (p *Proxy) Delay(d time.Duration) { p.set(faults{delay: d}) }

// CutIf passes each chunk of data to f, one at a time, until Heal is called. If f returns true, the chunk is
// dropped and its connection is closed. f must not call the proxy.
func (p *Proxy) CutIf(f func(toServer bool, data []byte) bool) { p.set(faults{cutIf: f}) }

// Heal ends the current fault. A new fault also ends the previous one.
func (p *Proxy) Heal() { p.set(faults{}) }

// Redirect sends new connections to another server.
func (p *Proxy) Redirect(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.targets = []string{target}
}

// Close closes the listener and all connections.
func (p *Proxy) Close() {
	p.listener.Close()
	p.Cut()
	p.running.Wait()
}

func (p *Proxy) set(f faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = f
	if f.cut {
		for c := range p.conns {
			c.Close()
		}
	}
	p.changed.Broadcast()
}

func (p *Proxy) serve(client net.Conn) {
	p.mu.Lock()
	p.turn++
	targets, turn, cut := p.targets, p.turn, p.faults.cut
	p.conns[client] = true
	p.mu.Unlock()
	defer func() {
		client.Close()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.conns, client)
	}()

	if cut {
		return
	}

	for i := range targets {
		if server, err := net.DialTimeout("tcp", targets[(turn+i)%len(targets)], operationTimeout); err == nil {
			p.running.Go(func() { p.forward(server, client, true) })
			p.forward(client, server, false)
			return
		}
	}
}

func (p *Proxy) forward(to, from net.Conn, toServer bool) {
	defer to.Close()
	defer from.Close()

	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		p.mu.Lock()
		for p.faults.hang {
			p.changed.Wait()
		}
		f := p.faults
		lost := err != nil || f.cut || f.cutIf != nil && f.cutIf(toServer, buf[:n])
		p.mu.Unlock()

		if lost {
			return
		}
		if !toServer {
			time.Sleep(f.delay)
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}
