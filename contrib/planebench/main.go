// Command planebench measures the cost of checks with the real planed program:
//
//   - CPU time of the server per check. For comparison, a Go HTTPS handler that only reads
//     the body runs alternately with the same number of keep-alive connections.
//   - Memory (RssAnon) per machine, compared with an empty plane.
//
// It prints a JSON document. The server runs in its own process, so that the client's work
// is not counted.
package main

import (
	"bufio"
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
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/port"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/datadir"
)

const body = `{"boot":"7d9f2c1e-5b0a-4e0f-9f7e-0d1c2b3a4f5e","name":"box","version":"1.0.0","os":"linux","arch":"amd64","scope":"user","service_manager":"systemd","lifecycle":{"state":"running","reason":null},"readiness":{"blockers":[{"code":"linger_disabled","severity":"warn","detail":"sessions end at logout","remedy":"loginctl enable-linger"}]},"have":{"gate":1,"url":1,"trust":1},` +
	`"signers":["SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU"],"answers":["logs","probe"],` +
	`"capacity":{"cpus":2,"load":0,"memory_free_bytes":4294967296,"disk_free_bytes":68719476736,"sessions":0,"orders":0}}`

// result is the printed document.
type result struct {
	Schema        string  `json:"schema"`
	Machines      int     `json:"machines"`
	Orders        bool    `json:"orders"` // one order waits for each machine
	Connections   int     `json:"connections"`
	NoopMicros    float64 `json:"noop_cpu_us"`  // CPU time of a request to the no-op handler; median of the rounds
	CheckMicros   float64 `json:"check_cpu_us"` // CPU time of a check; median of the rounds
	Ratio         float64 `json:"ratio"`        // CPU time of a check divided by that of a no-op request; median of the rounds
	ChecksPerS    float64 `json:"checks_per_s"`
	EmptyRSS      int64   `json:"empty_rss_anon_bytes"`
	FullRSS       int64   `json:"full_rss_anon_bytes"`
	BytesPerOne   float64 `json:"rss_anon_bytes_per_machine"`
	FirstChecksPS float64 `json:"first_checks_per_s"` // planed writes the first check of each machine to disk
	StoreBytes    int64   `json:"store_bytes"`
}

func main() {
	noop := flag.String("noop", "", "serve the no-op handler at this address; the arguments are the files of the certificate chain and the key")
	planed := flag.String("planed", "", "path of planed; by default it is built")
	machines := flag.Int("machines", 100_000, "number of machines")
	orders := flag.Bool("orders", false, "leave one waiting order for each machine")
	conns := flag.Int("connections", 64, "number of keep-alive connections")
	rounds := flag.Int("rounds", 9, "number of rounds")
	each := flag.Duration("each", 2*time.Second, "how long to measure each server in a round")
	flag.Parse()
	if *noop != "" {
		serveNoop(*noop, flag.Arg(0), flag.Arg(1))
		return
	}
	r, err := bench(*planed, *machines, *conns, *rounds, *each, *orders)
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
}

func bench(planed string, machines, conns, rounds int, each time.Duration, orders bool) (*result, error) {
	dir, err := os.MkdirTemp("", "planebench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if planed == "" {
		planed = filepath.Join(dir, "planed")
		if out, err := exec.Command("go", "build", "-o", planed, "fleet.example/fleet/cmd/planed").CombinedOutput(); err != nil {
			return nil, fmt.Errorf("cannot build planed: %s", out)
		}
	}
	r := &result{Schema: "fleet.planebench/v1", Machines: machines, Orders: orders, Connections: conns}

	empty, err := startPlane(planed, filepath.Join(dir, "empty"), 0, false)
	if err != nil {
		return nil, err
	}
	if err := empty.checks(conns, nil, time.Second); err != nil {
		return nil, err
	}
	r.EmptyRSS, err = settle(empty.pid())
	empty.stop()
	if err != nil {
		return nil, err
	}

	full, err := startPlane(planed, filepath.Join(dir, "full"), machines, orders)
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
	if r.FullRSS, err = settle(full.pid()); err != nil {
		return nil, err
	}
	r.BytesPerOne = float64(r.FullRSS-r.EmptyRSS) / float64(machines)
	if st, err := os.Stat(filepath.Join(dir, "full", datadir.FileStore)); err == nil {
		r.StoreBytes = st.Size()
	}

	none, err := startNoop(dir, full.dir)
	if err != nil {
		return nil, err
	}
	defer none.stop()
	none.creds = full.creds // the client shares the processors, so it must do the same work for both servers
	var noops, checks, ratios, rates []float64
	for range rounds {
		n, _, err := measure(none, conns, each)
		if err != nil {
			return nil, err
		}
		c, rate, err := measure(full, conns, each)
		if err != nil {
			return nil, err
		}
		noops, checks, ratios, rates = append(noops, n), append(checks, c), append(ratios, c/n), append(rates, rate)
	}
	r.NoopMicros, r.CheckMicros, r.Ratio, r.ChecksPerS = median(noops), median(checks), median(ratios), median(rates)
	return r, nil
}

func median(v []float64) float64 {
	v = slices.Sorted(slices.Values(v))
	return v[len(v)/2]
}

// target is a server process, and the machines that send checks to it.
type target struct {
	cmd   *exec.Cmd
	addr  string
	roots *x509.CertPool
	creds []credential
	dir   string
	seq   atomic.Uint64
	done  atomic.Int64
}

func (t *target) pid() int { return t.cmd.Process.Pid }

func (t *target) stop() {
	t.cmd.Process.Signal(syscall.SIGTERM)
	t.cmd.Wait()
}

func startPlane(planed, dir string, machines int, orders bool) (*target, error) {
	addr, err := port.Reserve()
	if err != nil {
		return nil, err
	}
	t := &target{addr: addr, dir: dir, roots: x509.NewCertPool()}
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
	t.cmd = exec.Command(planed, "serve", "--data", dir, "--listen", addr)
	t.cmd.Stderr = os.Stderr
	return t, t.start()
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
	p, err := datadir.Load(plane)
	if err != nil {
		return nil, err
	}
	authority, err := datadir.Authority(plane, p)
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

// check sends one check and reads the response, with as little work as possible.
func (c *conn) check(t *target, cred credential) (status int, err error) {
	c.c.SetDeadline(time.Now().Add(30 * time.Second))
	mark := wire.CheckHeader{Instance: "bench", Seq: t.seq.Add(1), Mark: "abcdefghijklmnop", Clock: time.Now()}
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
	_, err = c.r.Discard(length)
	return status, err
}

// t.each sends one check for every machine over the given number of connections.
func (t *target) each(conns int) error {
	var next atomic.Int64
	return t.parallel(conns, func(c *conn) error {
		for i := next.Add(1) - 1; i < int64(len(t.creds)); i = next.Add(1) - 1 {
			if status, err := c.check(t, t.creds[i]); err != nil || status != http.StatusOK {
				return fmt.Errorf("a check failed with status %d: %v", status, err)
			}
		}
		return nil
	})
}

// t.checks sends checks for the given time. If creds is empty, the checks come from a machine
// that the plane does not know.
func (t *target) checks(conns int, creds []credential, d time.Duration) error {
	if len(creds) == 0 {
		creds = []credential{{wire.NewMachineID(), secret.New("fm_")}}
	}
	end := time.Now().Add(d)
	var next atomic.Int64
	return t.parallel(conns, func(c *conn) error {
		for time.Now().Before(end) {
			if _, err := c.check(t, creds[int(next.Add(1))%len(creds)]); err != nil {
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

// measure returns the server's CPU time per request in microseconds, and the requests per
// second. The TLS handshakes are not included.
func measure(t *target, conns int, d time.Duration) (cpu, rate float64, err error) {
	var before time.Duration
	var count int64
	var began time.Time
	var once sync.Once
	var ready sync.WaitGroup
	ready.Add(conns)
	var next atomic.Int64
	var end time.Time
	err = t.parallel(conns, func(c *conn) error {
		_, err := c.check(t, t.creds[0])
		ready.Done()
		if err != nil {
			return err
		}
		ready.Wait()
		once.Do(func() {
			before, count, began = cpuOf(t.pid()), t.done.Load(), time.Now()
			end = began.Add(d)
		})
		for time.Now().Before(end) {
			if _, err := c.check(t, t.creds[int(next.Add(1))%len(t.creds)]); err != nil {
				return err
			}
			t.done.Add(1)
		}
		return nil
	})
	spent, did := cpuOf(t.pid())-before, t.done.Load()-count
	if err == nil && did == 0 {
		err = fmt.Errorf("no request was answered")
	}
	return float64(spent.Microseconds()) / float64(max(1, did)), float64(did) / time.Since(began).Seconds(), err
}

// cpuOf returns the CPU time of a process. The scheduler counts it in nanoseconds.
func cpuOf(pid int) time.Duration {
	var total time.Duration
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, f := range tasks {
		b, err := os.ReadFile(f)
		if err != nil {
			continue
		}
		ns, _ := strconv.ParseInt(strings.Fields(string(b))[0], 10, 64)
		total += time.Duration(ns)
	}
	return total
}

// settle waits until the memory of a process is stable and returns its anonymous memory in
// bytes.
func settle(pid int) (int64, error) {
	var last int64
	for range 20 {
		now, err := rssAnon(pid)
		if err != nil {
			return 0, err
		}
		if d := now - last; d > -64<<10 && d < 64<<10 {
			return now, nil
		}
		last = now
		time.Sleep(500 * time.Millisecond)
	}
	return last, nil
}

func rssAnon(pid int) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, "RssAnon:"); ok {
			kb, err := strconv.ParseInt(strings.Fields(v)[0], 10, 64)
			return kb << 10, err
		}
	}
	return 0, fmt.Errorf("no RssAnon in /proc/%d/status", pid)
}
