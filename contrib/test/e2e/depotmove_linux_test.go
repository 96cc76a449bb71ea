//go:build integration

package e2e

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
)

// publishesPrices publishes two versions to the kiosk. Each installs its file and the kiosk's secret in ~/has.
func (w *world) publishesPrices() {
	script := w.saveScript("install.sh", `cat "$FLEET_FILES/prices.txt" "$FLEET_EACH" >~/has`)
	w.sys("mkdir", w.dir+"/secrets")
	w.saveScript("secrets/kiosk", "pepper")
	for _, version := range []string{"v1", "v2"} {
		w.must("fleet", "run", "kiosk", "--release", "prices="+version, "--script", script,
			"--file", w.saveScript("prices.txt", version+" "), "--each", w.dir+"/secrets")
	}
	w.sys("rm", "-r", w.dir+"/secrets", w.dir+"/prices.txt")
}

func (w *world) rollsPricesBack(kiosk *lab.Host, account string) {
	w.must("fleet", "release", "back", "prices")
	if got := w.sh(kiosk, account, "cat ~/has"); !strings.Contains(got, "v1 pepper") {
		w.t.Errorf("the kiosk has %q, want v1 with its secret", got)
	}
}

// interruptsCopy presses Ctrl-C while fleet depot use waits for the previous depot, whose address must be free.
func (w *world) interruptsCopy(previous string, use []string) {
	var frozen net.Listener
	w.poll("a free port", func() (err error) { // a child that another test is starting can still hold the closed listener
		frozen, err = net.Listen("tcp", previous)
		return err
	})
	defer frozen.Close()
	w.check(frozen.(*net.TCPListener).SetDeadline(time.Now().Add(pollLimit)))

	var says lockedBuffer
	cmd := w.cmd(w.t.Context(), "fleet", use...)
	cmd.Stderr = &says
	w.check(cmd.Start())

	conn, err := frozen.Accept()
	w.check(err)
	defer conn.Close()
	w.check(cmd.Process.Signal(os.Interrupt))
	w.interrupted("depot use", cmd, says.String, "the depot was not changed")
}

func TestReleaseMovesToBucketAndRollsBack(t *testing.T) { // R53
	t.Parallel()
	weed := needSeaweedFS(t)
	w := newWorld(t)
	bucket := w.startS3(weed)
	w.env = append(w.env, "AWS_ACCESS_KEY_ID="+s3AccessKey, "AWS_SECRET_ACCESS_KEY="+s3SecretKey)
	front := w.lab.PlaneAddr() + ":8445"
	connectBucket := func() (proxy *wan.Proxy) {
		w.poll("a free port", func() (err error) { // see interruptsCopy
			proxy, err = wan.Listen(t.Context(), front, strings.TrimPrefix(bucket.URL, "https://"), wan.Profile{})
			return err
		})
		t.Cleanup(func() { proxy.Close() })
		return proxy
	}
	proxy := connectBucket()
	useBucket := func(prefix string, flags ...string) []string {
		return append([]string{"depot", "use", fmt.Sprint("s3://bucket/", prefix), "--endpoint", "https://" + front, "--pin", bucket.Pin}, flags...)
	}

	useBuiltIn, stop := w.startDepot()
	w.must("fleet", useBuiltIn...)
	w.must("fleet", "team", "init", w.dir+"/team")
	kiosk := w.hostWithoutLink("kiosk")
	w.publishesPrices()

	w.shows("copied releases: prices\nwaiting orders\ncannot relay\nthrough git", useBucket("fleet")...)
	stop()
	w.rollsPricesBack(kiosk, "dana")

	// The way back copies the rollback, even after an interrupted attempt.
	_, stop = w.startDepot()
	proxy.Close()
	w.interruptsCopy(front, useBuiltIn)
	connectBucket()
	w.shows("copied releases: prices", useBuiltIn...)

	// A depot that is down does not prevent a move, and the hint works as printed.
	stop()
	moved := w.run("fleet", useBucket("second")...)
	hint := regexp.MustCompile(`depot copy-from .*`).FindString(moved.err)
	if moved.exit != 0 || hint == "" || !strings.Contains(moved.err, "may be missing: prices") {
		t.Fatalf("want a warning with the release and a command, got %s", moved)
	}
	w.fails(9, "changed its depot", "release", "back", "prices")
	w.startDepot()
	w.shows("copied releases: prices", strings.Fields(hint)...)
	w.must("fleet", "release", "get", "prices", w.dir+"/got")

	w.must("fleet", useBucket("third", "--no-copy")...)
	w.fails(9, "changed its depot", "release", "back", "prices")
}
