package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/handover"
)

// depotRow is a link and the data that crosses it.
type depotRow struct {
	name, title string
	mbit        int
	loss        float64
	makeData    func(farBox) error // creates the file or directory "data"
	legs        []depotLeg
}

// depotLeg is one way through the depot. In the order of allLegs, each leaves what the next one needs.
type depotLeg struct {
	title    string
	isUpload bool
	measure  func(f farBox, ctx context.Context, id string) (time.Duration, error)
}

var (
	getsLeg    = depotLeg{"a machine gets --file", false, farBox.machineGets}
	fetchLeg   = depotLeg{"--fetch", true, farBox.fetchFromMachine}
	submitsLeg = depotLeg{"a far workstation submits --file", true, farBox.workstationSubmits}
	allLegs    = []depotLeg{getsLeg, fetchLeg, {"a far workstation saves fetched files", false, farBox.workstationSaves}, submitsLeg}
)

// depotRows has the names of the rows to measure, separated by commas.
type depotRows string

// measure prints the time of files that cross a distant link through the depot, as a fraction of curl's.
func (names depotRows) measure(ctx context.Context, b *bench) error {
	rows := []depotRow{
		{"far", "256 MiB at 1 Gbit/s", 1000, 0, randomData(256), allLegs},
		{"text", "256 MiB of text at 1 Gbit/s", 1000, 0, textData, []depotLeg{getsLeg, submitsLeg}},
		{"lossy", "32 MiB at 50 Mbit/s with 0.5% loss", 50, 0.005, randomData(32), []depotLeg{getsLeg, fetchLeg}},
		{"mid", "96 MiB at 200 Mbit/s", 200, 0, randomData(96), allLegs},
		{"tree", "10,000 small files at 200 Mbit/s", 200, 0, treeData, allLegs},
		{planePortRow, "256 MiB at 1 Gbit/s through port 443", 1000, 0, randomData(256), allLegs},
		{"release", "a release of 256 MiB at 1 Gbit/s", 1000, 0, releaseData, []depotLeg{{"a far workstation publishes", true, farBox.workstationPublishes}}},
	}

	var measures []func(farBox) error
	for name := range strings.SplitSeq(string(names), ",") {
		i := slices.IndexFunc(rows, func(r depotRow) bool { return r.name == name })
		if i < 0 {
			return fmt.Errorf("unknown row %q", name)
		}
		measures = append(measures, func(f farBox) error {
			withDepot := f.withDepot
			if name == planePortRow {
				withDepot = f.withDepotOnPlanePort
			}
			return withDepot(func() error { return rows[i].measure(ctx, f) })
		})
	}

	return onFarBox(ctx, b, measures...)
}

const planePortRow = "443"

// withDepotOnPlanePort is like withDepot, but a second plane hands over each connection from port 443.
func (f farBox) withDepotOnPlanePort(use func() error) error {
	at := f.lab.PlaneAddr()
	if err := f.script("cp " + f.lab.KeyPath() + ".pub signers; mkdir handover; planed init --data front --url https://" + at); err != nil {
		return err
	}

	// Both servers get the same private directory in place of the service's. That also hides the lab's keys in /run.
	private := func(c *exec.Cmd) *exec.Cmd {
		const script = `mount -t tmpfs run /run; mkdir $RUNTIME_DIRECTORY; mount --bind "$0" $RUNTIME_DIRECTORY; exec "$@"`
		wrapped := f.cmd("/usr/bin/unshare", append([]string{"--mount", "sh", "-ec", script, f.dir + "/handover"}, c.Args...)...)
		wrapped.Env = append(wrapped.Env, "RUNTIME_DIRECTORY="+handover.DepotRuntimeDir)
		return wrapped
	}

	planed := private(f.cmd("planed", "serve", "--data", f.dir+"/front", "--listen", at+":443"))
	if err := planed.Start(); err != nil {
		return err
	}
	defer planed.Wait()
	defer planed.Process.Kill()

	depotd := private(f.depotCommand(f.dir + "/signers"))
	pin, err := startDepot(depotd)
	if err != nil {
		return err
	}
	defer depotd.Wait()
	defer depotd.Process.Kill()

	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := lab.Poll(ctx, func() error { return f.do("fleet", "depot", "use", "https://"+at, "--pin", pin) }); err != nil {
		return err
	}
	return use()
}

// releaseData also creates a team, which the later rows keep.
func releaseData(f farBox) error {
	return errors.Join(f.reconnectAt(lab.Distance{}), f.script(`fleet team init "$PWD/team"; fleet team sync --yes`), randomData(256)(f))
}

func randomData(mib int) func(farBox) error {
	return func(f farBox) error { return f.script(fmt.Sprintf("head -c %dM /dev/urandom >data", mib)) }
}

func textData(f farBox) error {
	return f.script("tar -cf - -C /usr include share/perl 2>/dev/null | head -c 8M >text; for i in $(seq 32); do cat text; done >data")
}

func treeData(f farBox) error {
	for n := range 10_000 {
		dir := fmt.Sprint(f.dir, "/data/", n/100)
		content := make([]byte, n%8*1000+500)
		rand.Read(content)
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(fmt.Sprint(dir, "/", n), content, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

func (r depotRow) measure(ctx context.Context, f farBox) error {
	far := lab.Distance{RoundTrip: roundTrip, BytesPerSecond: r.mbit * 1e6 / 8, Loss: r.loss}
	err := errors.Join(f.script("rm -rf data curled received"), r.makeData(f), f.script("tar -cf data.tar data"), f.reconnectAt(far))
	if err != nil {
		return err
	}

	var curl map[bool]time.Duration
	var curling errgroup.Group
	defer curling.Wait()
	curling.Go(func() (err error) {
		curl, err = r.measureCurl(f)
		return err
	})
	if r.loss == 0 { // with loss, curl takes minutes, and uses too little of the link to disturb fleet
		curling.Wait()
	}

	times := make([][]time.Duration, len(r.legs))
	for round := range farRounds {
		// fleet would reuse an earlier upload of the same data.
		if err := f.script("echo >>$(find data -type f | head -n 1)"); err != nil {
			return err
		}

		id := fmt.Sprint("row-", r.name, "-", round)
		for i, leg := range r.legs {
			if err := f.script("rm -rf got; sync -f ."); err != nil {
				return err
			}
			took, err := leg.measure(f, ctx, id)
			if err != nil {
				return err
			}
			times[i] = append(times[i], took)
		}
		if r.loss > 0 { // one round already takes a minute
			break
		}
	}

	if err := curling.Wait(); err != nil {
		return err
	}

	fmt.Printf("%s; curl downloads in %.1f s, and uploads in %.1f s\n", r.title, curl[false].Seconds(), curl[true].Seconds())
	for i, leg := range r.legs {
		slices.Sort(times[i])
		median := times[i][len(times[i])/2].Seconds()
		fmt.Printf("  %-40s %5.1f s, %.2f of curl's time\n", leg.title+":", median, median/curl[leg.isUpload].Seconds())
	}
	return nil
}

// measureCurl returns curl's times by depotLeg.isUpload. A tree goes through tar, and text is not compressed.
func (r depotRow) measureCurl(f farBox) (map[bool]time.Duration, error) {
	server, err := f.serveTLS(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.Method == http.MethodGet {
			http.ServeFile(w, request, f.dir+"/data.tar")
		} else if err := save(f.dir+"/received", request.Body); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	if err != nil {
		return nil, err
	}
	defer server.Close()

	curl := "curl -fsSk -H Expect: " + server.URL + "/data"
	scripts := map[bool]string{false: curl + " -o curled", true: curl + " -T data.tar"}
	if r.name == "tree" {
		scripts = map[bool]string{false: "mkdir curled; " + curl + " | tar -xC curled", true: "tar -c data | " + curl + " -T -"}
	}

	var down, up time.Duration
	var transfers errgroup.Group
	if r.loss == 0 {
		transfers.SetLimit(1)
	}
	for isUpload, took := range map[bool]*time.Duration{false: &down, true: &up} {
		transfers.Go(func() (err error) {
			*took, err = timed(f.behindLink("", scripts[isUpload]).do)
			return err
		})
	}

	err = transfers.Wait()
	return map[bool]time.Duration{false: down, true: up}, err
}

func timed(do func() error) (time.Duration, error) {
	began := time.Now()
	err := do()
	return time.Since(began), err
}

// machineGets measures from the order's claim to its command. The lab's hosts share one clock.
func (f farBox) machineGets(ctx context.Context, id string) (time.Duration, error) {
	command := `sh -c 'date +%s%N >~/began; rm -rf ~/data; mv data ~'`
	if err := f.script("fleet run box -n --id " + id + " --file data -- " + command); err != nil {
		return 0, err
	}

	text, err := f.host.Exec(ctx, "root", "cat", "/home/dana/began")
	if err != nil {
		return 0, err
	}
	began, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return 0, err
	}
	return f.timeFromClaim(id, time.Unix(0, began))
}

// fetchFromMachine measures from the order's claim until a workstation near the depot has saved the files.
func (f farBox) fetchFromMachine(_ context.Context, id string) (time.Duration, error) {
	err := f.script("fleet run box -n --id fetch-" + id + " --fetch /home/dana/data --to got")
	ended := time.Now()
	if err := errors.Join(err, f.script("diff -rq data got/box/data")); err != nil {
		return 0, err
	}
	return f.timeFromClaim("fetch-"+id, ended)
}

func (f farBox) workstationSaves(_ context.Context, id string) (time.Duration, error) {
	took, err := timed(f.behindLink("", "fleet --no-mux order output fetch-"+id+" --to got").do)
	return took, errors.Join(err, f.script("diff -rq data got/box/data; fleet order free fetch-"+id))
}

func (f farBox) workstationSubmits(_ context.Context, id string) (time.Duration, error) {
	took, err := timed(f.behindLink("", "fleet --no-mux run box -n --id submit-"+id+" --detach --not-before 1h --file data -- true").do)
	return took, errors.Join(err, f.script("fleet order cancel submit-"+id))
}

func (f farBox) workstationPublishes(_ context.Context, id string) (time.Duration, error) {
	return timed(f.behindLink("", "fleet --no-mux run box -n --yes --release "+id+"=v1 --detach --not-before 1h --file data -- true").do)
}

func (f farBox) timeFromClaim(id string, until time.Time) (time.Duration, error) {
	var order wire.OrderRecord
	listed, err := f.cmd("fleet", "order", "ls", "--batch", id, "--jsonl").Output()
	if err != nil || json.Unmarshal(listed, &order) != nil || order.ClaimedAt == nil {
		return 0, fmt.Errorf("cannot read the order %s: %v: %s", id, err, listed)
	}
	return until.Sub(order.ClaimedAt.Time), nil
}

// serveTLS starts a server that the lab's hosts can reach.
func (b *bench) serveTLS(handler http.Handler) (*httptest.Server, error) {
	listener, err := net.Listen("tcp", b.lab.PlaneAddr()+":0")
	if err != nil {
		return nil, err
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.StartTLS()
	return server, nil
}

func save(path string, content io.Reader) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}
