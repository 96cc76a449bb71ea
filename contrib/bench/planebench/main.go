// Command planebench measures the cost of check-ins with the real planed program:
//
//   - CPU time of the server per check-in. For comparison, a Go HTTPS handler that only reads
//     the body runs alternately with the same number of keep-alive connections.
//   - The same with a new connection for each check-in.
//   - The latency of both at 70 % of the highest rate of check-ins.
//   - With -postgres, instead of the above: the combined CPU time of planed and PostgreSQL, compared with
//     planed on bbolt, and the rows written.
//   - Memory (RssAnon) per machine, compared with an empty plane.
//
// It prints a JSON document. The server runs in its own process, so that the client's work
// is not counted.
//
// # Fields
//
//   - ratio, new_connections.ratio: CPU time of a check-in against the handler that does nothing. With -orders, an
//     order waits for each machine. The first differs by about 0.03 between runs.
//   - at_70_percent.check.p99_ms: latency, counted from when each check-in was due.
//   - postgres.whole_ratio: CPU time of planed and all processes of PostgreSQL against planed on bbolt. With -rate
//     1000, the groups of check-ins are smaller.
//   - postgres.rows_written_per_check: inserted, updated and deleted rows of all tables.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
)

const body = `{"boot":"7d9f2c1e-5b0a-4e0f-9f7e-0d1c2b3a4f5e","name":"box","level":2,"version":"1.0.0","os":"linux","arch":"amd64","scope":"user","service_manager":"systemd","lifecycle":{"state":"running","reason":null},"readiness":{"blockers":[{"code":"linger_disabled","severity":"warn","detail":"sessions end at logout","remedy":"loginctl enable-linger"}]},"have":{"gate":1,"url":1,"trust":1},` +
	`"signers":["SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU"],"answers":["logs","probe"],` +
	`"capacity":{"cpus":2,"load":0,"memory_free_bytes":4294967296,"disk_free_bytes":68719476736,"sessions":0,"orders":0}}`

// result is the printed document.
type result struct {
	Schema        string  `json:"schema"`
	Machines      int     `json:"machines"`
	Orders        bool    `json:"orders"` // one order waits for each machine
	Connections   int     `json:"connections"`
	NoopMicros    float64 `json:"noop_cpu_us,omitzero"`  // CPU time of a request to the no-op handler; median of the rounds
	CheckMicros   float64 `json:"check_cpu_us,omitzero"` // CPU time of a check-in; median of the rounds
	Ratio         float64 `json:"ratio,omitzero"`        // CPU time of a check-in divided by that of a no-op request; median of the rounds
	ChecksPerS    float64 `json:"checks_per_s,omitzero"`
	EmptyRSS      int64   `json:"empty_rss_anon_bytes"`
	FullRSS       int64   `json:"full_rss_anon_bytes"`
	BytesPerOne   float64 `json:"rss_anon_bytes_per_machine"`
	FirstChecksPS float64 `json:"first_checks_per_s"` // planed writes the first check-in of each machine to disk
	StoreBytes    int64   `json:"store_bytes"`

	New      *comparison `json:"new_connections,omitempty"`
	Busy     *comparison `json:"at_70_percent,omitempty"`
	Postgres *onPostgres `json:"postgres,omitempty"`
}

// options are the flags.
type options struct {
	load
	planed           string
	machines, rounds int
	orders, postgres bool
}

func main() {
	noop := flag.String("noop", "", "serve the no-op handler at this address; the arguments are the files of the certificate chain and the key")
	var o options
	flag.StringVar(&o.planed, "planed", "", "path of planed; by default it is built")
	flag.IntVar(&o.machines, "machines", 100_000, "number of machines")
	flag.BoolVar(&o.orders, "orders", false, "leave one waiting order for each machine")
	flag.BoolVar(&o.postgres, "postgres", false, "compare PostgreSQL with bbolt, instead of bbolt with the no-op handler")
	flag.IntVar(&o.conns, "connections", 64, "number of keep-alive connections")
	flag.Float64Var(&o.rate, "rate", 0, "with -postgres, checks per second; 0 sends as many as possible")
	flag.IntVar(&o.rounds, "rounds", 9, "number of rounds")
	flag.DurationVar(&o.each, "each", 2*time.Second, "how long to measure each server in a round")
	flag.Parse()
	if *noop != "" {
		serveNoop(*noop, flag.Arg(0), flag.Arg(1))
		return
	}

	if min(o.machines, o.conns, o.rounds) < 1 || o.rate != 0 && !o.postgres {
		log.Fatal("-machines, -connections and -rounds must be at least 1, and -rate needs -postgres")
	}

	r, err := bench(o)
	if err != nil {
		log.Fatal(err)
	}

	enc := json.NewEncoder(os.Stdout)
	enc.SetIndent("", "  ")
	enc.Encode(r)
}

func serveNoop(addr, cert, key string) {
	srv := &http.Server{
		Addr: addr,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
		}),
		TLSConfig: &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"}},
	}
	log.Fatal(srv.ListenAndServeTLS(cert, key))
}

type credential struct {
	id     string
	secret secret.Text
	mark   *atomic.Value // the mark in the plane's last answer to a check-in, as a string
}

func bench(o options) (*result, error) {
	machines, conns := o.machines, o.conns
	dir, err := os.MkdirTemp("", "planebench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.planed == "" {
		if o.planed, err = swarm.Build(context.Background(), dir, "planed"); err != nil {
			return nil, err
		}
	}
	r := &result{Schema: "fleet.planebench/v1", Machines: machines, Orders: o.orders, Connections: conns}

	empty, err := startPlane(o.planed, filepath.Join(dir, "empty"), 0, false, nil)
	if err != nil {
		return nil, err
	}
	if err := empty.sendCheckIns(conns, nil, time.Second); err != nil {
		return nil, err
	}
	r.EmptyRSS = awaitStableMemory(empty.pid())
	empty.stop()

	full, err := startPlane(o.planed, filepath.Join(dir, "full"), machines, o.orders, nil)
	if err != nil {
		return nil, err
	}
	defer full.stop()
	began := time.Now()
	if err := full.each(conns); err != nil {
		return nil, err
	}
	r.FirstChecksPS = float64(machines) / time.Since(began).Seconds()
	if err := full.each(conns); err != nil {
		return nil, err
	}
	r.FullRSS = awaitStableMemory(full.pid())
	r.BytesPerOne = float64(r.FullRSS-r.EmptyRSS) / float64(machines)
	if st, err := os.Stat(filepath.Join(dir, "full", datadir.FileStore)); err == nil {
		r.StoreBytes = st.Size()
	}

	if o.postgres {
		r.Postgres, err = comparePostgres(o, filepath.Join(dir, "postgres"), full)
		return r, err
	}
	none, err := startNoop(dir, full.dir)
	if err != nil {
		return nil, err
	}
	defer none.stop()
	none.creds = full.creds // the client competes with the server for CPU, so it must do the same work for both servers
	kept, err := compare(none, full, o.load, o.rounds)
	if err != nil {
		return nil, err
	}
	r.NoopMicros, r.CheckMicros, r.Ratio, r.ChecksPerS = kept.Base.Micros, kept.Check.Micros, kept.Ratio, kept.Check.PerS
	if r.New, err = compare(none, full, load{conns: conns, each: o.each, fresh: true}, o.rounds); err != nil {
		return nil, err
	}
	// Use one long round, so that the measurement includes several flushes of the store.
	r.Busy, err = compare(none, full, load{conns: conns, each: 8 * o.each, rate: 0.7 * r.ChecksPerS}, 1)
	return r, err
}

// target is a server process, and the machines that send check-ins to it.
type target struct {
	cmd   *exec.Cmd
	addr  string
	roots *x509.CertPool
	creds []credential
	dir   string
	db    *pgtest.Database // nil with bbolt
	seq   atomic.Uint64
	done  atomic.Int64
}

func (t *target) pid() int { return t.cmd.Process.Pid }

func (t *target) stop() {
	t.cmd.Process.Signal(syscall.SIGTERM)
	t.cmd.Wait()
}

func startPlane(planed, dir string, machines int, orders bool, db *pgtest.Database) (*target, error) {
	addr, err := port.Reserve()
	if err != nil {
		return nil, err
	}

	t := &target{addr: addr, dir: dir, db: db, roots: x509.NewCertPool()}
	if out, err := exec.Command(planed, "init", "--data", dir, "--url", "https://"+addr).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("planed init: %s", out)
	}

	pem, err := os.ReadFile(filepath.Join(dir, datadir.FileRootCert))
	if err != nil {
		return nil, err
	}

	t.roots.AppendCertsFromPEM(pem)
	if t.creds, err = admit(filepath.Join(dir, datadir.FileStore), machines, orders); err != nil {
		return nil, err
	}

	serve := func() error {
		t.cmd = exec.Command(planed, "serve", "--data", dir, "--listen", addr)
		t.cmd.Stderr = os.Stderr
		return t.start()
	}

	if err := serve(); err != nil || db == nil {
		return t, err
	}

	// The first check-in of each machine rewrites the machine's row. Send these first check-ins before migrating to
	// PostgreSQL, because bbolt handles them faster.
	err = t.each(256)
	t.stop()
	if err == nil {
		_, err = swarm.Migrate(context.Background(), planed, dir, db.DSN())
	}
	if err != nil {
		return nil, err
	}

	return t, serve()
}

func startNoop(dir, plane string) (*target, error) {
	addr, err := port.Reserve()
	if err != nil {
		return nil, err
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	p, err := datadir.LoadPlaneConfig(plane)
	if err != nil {
		return nil, err
	}

	authority, err := datadir.LoadAuthority(plane, p)
	if err != nil {
		return nil, err
	}

	cert, key, err := writeLeaf(dir, authority)
	if err != nil {
		return nil, err
	}

	t := &target{addr: addr, roots: x509.NewCertPool()}
	t.roots.AddCert(authority.Root)
	t.cmd = exec.Command(self, "-noop", addr, cert, key)
	t.cmd.Stderr = os.Stderr
	return t, t.start()
}

func (t *target) start() error {
	if err := t.cmd.Start(); err != nil {
		return err
	}
	err := port.Await(context.Background(), t.addr)
	if err != nil {
		t.cmd.Process.Kill()
		t.cmd.Wait()
	}
	return err
}

// conn is a keep-alive connection to a server.
type conn struct {
	c net.Conn
	r *bufio.Reader
	b []byte
}

func (t *target) dial() (*conn, error) {
	c, err := tls.Dial("tcp", t.addr, &tls.Config{RootCAs: t.roots, MinVersion: tls.VersionTLS13})
	if err != nil {
		return nil, err
	}
	return &conn{c: c, r: bufio.NewReader(c)}, nil
}

// checkIn sends one check-in and reads the response, with as little work as possible.
func (c *conn) checkIn(t *target, cred credential) (status int, err error) {
	c.c.SetDeadline(time.Now().Add(30 * time.Second))
	last, _ := cred.mark.Load().(string)
	mark := wire.CheckInHeader{AgentRunID: "bench", Seq: t.seq.Add(1), LastMark: last, MachineTime: time.Now()}
	b := append(c.b[:0], "POST /v1/check HTTP/1.1\r\nHost: "...)
	b = append(b, t.addr...)
	b = append(b, "\r\nUser-Agent: agentd/1.0.0\r\nAuthorization: Bearer "...)
	b = append(b, cred.id...)
	b = append(b, '.')
	b = append(b, cred.secret.Reveal()...)
	b = append(b, "\r\nFleet-Check: "...)
	b = append(b, mark.String()...)
	b = append(b, "\r\nContent-Type: application/json\r\nContent-Length: "...)
	b = strconv.AppendInt(b, int64(len(body)), 10)
	b = append(b, "\r\n\r\n"...)
	b = append(b, body...)

	c.b = b
	if _, err := c.c.Write(b); err != nil {
		return 0, err
	}

	line, err := c.r.ReadSlice('\n')
	if err != nil {
		return 0, err
	}

	status, _ = strconv.Atoi(string(line[9:12]))
	length := 0
	for {
		if line, err = c.r.ReadSlice('\n'); err != nil {
			return 0, err
		}
		if len(line) <= 2 {
			break
		}
		if v, ok := strings.CutPrefix(string(line), "Content-Length: "); ok {
			length, _ = strconv.Atoi(strings.TrimSpace(v))
		}
	}

	answer, _ := c.r.Peek(length)
	if _, rest, _ := bytes.Cut(answer, []byte(`"mark":"`)); len(rest) > 16 {
		cred.mark.Store(string(rest[:16]))
	}

	_, err = c.r.Discard(length)
	return status, err
}

// t.each sends one check-in for every machine over the given number of connections.
func (t *target) each(conns int) error {
	var next atomic.Int64
	return t.parallel(conns, func(c *conn) error {
		for i := next.Add(1) - 1; i < int64(len(t.creds)); i = next.Add(1) - 1 {
			if status, err := c.checkIn(t, t.creds[i]); err != nil || status != http.StatusOK {
				return fmt.Errorf("a check failed with status %d: %v", status, err)
			}
		}
		return nil
	})
}

// sendCheckIns sends check-ins for the given time. If creds is empty, they come from a machine
// that the plane does not know.
func (t *target) sendCheckIns(conns int, creds []credential, d time.Duration) error {
	if len(creds) == 0 {
		creds = []credential{{wire.NewMachineID(), secret.New("fm_"), new(atomic.Value)}}
	}

	end := time.Now().Add(d)
	var next atomic.Int64
	return t.parallel(conns, func(c *conn) error {
		for time.Now().Before(end) {
			if _, err := c.checkIn(t, creds[int(next.Add(1))%len(creds)]); err != nil {
				return err
			}
			t.done.Add(1)
		}
		return nil
	})
}

func (t *target) parallel(n int, f func(*conn) error) error {
	conns, errs := make([]*conn, n), make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { conns[i], errs[i] = t.dial() })
	}

	wg.Wait()
	failed := errors.Join(errs...) != nil
	for i, c := range conns {
		if c == nil {
			continue
		}
		wg.Go(func() {
			defer c.c.Close()
			if !failed {
				errs[i] = f(c)
			}
		})
	}

	wg.Wait()
	return errors.Join(errs...)
}
