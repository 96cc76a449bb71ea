//go:build integration

package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/depot/shelftest"
)

const (
	s3AccessKey = "dana-access"
	s3SecretKey = "dana-s3cret"
	s3Accounts  = `{"identities": [{"name": "dana", "actions": ["Admin", "Read", "Write", "List"],
		"credentials": [{"accessKey": "` + s3AccessKey + `", "secretKey": "` + s3SecretKey + `"}]}]}`
)

// needSeaweedFS returns the path of SeaweedFS, which is a real S3 server, or skips the test.
func needSeaweedFS(t *testing.T) string {
	for _, name := range []string{"../../../.cache/seaweedfs/bin/weed", "weed"} {
		if path, err := exec.LookPath(name); err == nil {
			path, _ = filepath.Abs(path)
			return path
		}
	}
	t.Skip("SeaweedFS is not installed; contrib/setup.sh test installs it with micromamba")
	return ""
}

// newWorldWithBucket returns a world whose depot is a bucket, which keeps its objects in w.dir/s3.
func newWorldWithBucket(t *testing.T) *world {
	t.Helper()
	weed := needSeaweedFS(t)
	w := newWorld(t)
	location := w.startS3(weed)
	w.env = append(w.env, "AWS_ACCESS_KEY_ID="+s3AccessKey, "AWS_SECRET_ACCESS_KEY="+s3SecretKey)
	w.must("fleet", "depot", "use", "s3://bucket/fleet", "--endpoint", location.URL, "--pin", location.Pin)
	return w
}

// startS3 runs an S3 server with one bucket. Only its S3 port is reachable from the hosts.
func (w *world) startS3(weed string) depot.Location {
	w.t.Helper()
	dir := w.dir + "/s3"
	if err := os.Mkdir(dir, 0o700); err != nil {
		w.t.Fatal(err)
	}

	_, stop := w.startDepot() // only to get a certificate
	stop()
	identity := w.dir + "/depot/identity.pem"
	certificate, err := tls.LoadX509KeyPair(identity, identity)
	if err != nil {
		w.t.Fatal(err)
	}

	ip := w.lab.PlaneAddr()
	loopback := "127." + strings.SplitN(ip, ".", 2)[1]

	// SeaweedFS names its sockets in /tmp after its ports, so servers in two labs must not have the same ones.
	port := func(base int) string { return strconv.Itoa(base + int(netip.MustParseAddr(ip).As4()[2])) }
	address := ip + ":" + port(9000)
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, weed, "-logtostderr", "server", "-dir", dir, "-ip", loopback, "-master.telemetry=false",
		"-master.port", port(9300), "-volume.port", port(9600), "-filer.port", port(8700), "-s3.port", port(9000),
		"-master.volumeSizeLimitMB", "64", "-master.raftHashicorp", "-master.electionTimeout", "1s",
		"-s3", "-s3.ip.bind", ip, "-s3.port.iceberg", "0", "-s3.config", w.saveScript("accounts.json", s3Accounts),
		"-s3.cert.file", identity, "-s3.key.file", identity, "-s3.localSocket", dir+"/s3.sock", "-filer.localSocket", dir+"/filer.sock")

	log := &lockedBuffer{}
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir}
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		cancel()
		cmd.Wait()
		if w.t.Failed() {
			w.t.Logf("the S3 server's log:\n%s", log)
		}
	})

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()

	admin, err := minio.New(address, &minio.Options{
		Creds:      credentials.NewStaticV4(s3AccessKey, s3SecretKey, ""),
		Secure:     true,
		Region:     "us-east-1",
		Transport:  transport,
		MaxRetries: 1,
	})
	if err != nil {
		w.t.Fatal(err)
	}

	w.poll("a bucket", func() error { return admin.MakeBucket(ctx, "bucket", minio.MakeBucketOptions{}) })
	w.poll("a writable bucket", func() error {
		_, err := admin.PutObject(ctx, "bucket", "first", strings.NewReader("x"), 1, minio.PutObjectOptions{})
		return err
	})

	return depot.Location{URL: "https://" + address, Pin: depot.PinOf(certificate.Leaf), Bucket: "bucket", Prefix: "fleet", Region: "us-east-1"}
}

func openBucket(t *testing.T, location depot.Location) *s3.Bucket {
	variables := map[string]string{"AWS_ACCESS_KEY_ID": s3AccessKey, "AWS_SECRET_ACCESS_KEY": s3SecretKey}
	bucket, err := s3.Open(location, depot.Route{}, func(name string) string { return variables[name] })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	return bucket
}

func checkShelf(t *testing.T, location depot.Location) {
	bucket := openBucket(t, location)
	reservation, err := bucket.Reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	shelftest.Run(t, bucket, reservation, bucket.Client)
}

// checkPolicy checks that the server enforces the limits of a grant.
func checkPolicy(t *testing.T, location depot.Location) {
	bucket := openBucket(t, location)
	own := depot.RandomSlot()
	for name, c := range map[string]struct {
		lifetime time.Duration
		slot     depot.Slot
		size     int
		refused  bool
	}{
		"largest object": {time.Hour, own, depot.MaxObjectBytes, false},
		"too large":      {time.Hour, own, depot.MaxObjectBytes + 1, true},
		"other slot":     {time.Hour, depot.RandomSlot(), 1, true},
		"expired":        {-time.Hour, own, 1, true},
	} {
		reservation, err := bucket.Reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(c.lifetime)})
		if err != nil {
			t.Fatal(err)
		}

		grant, err := reservation.Grant(own)
		if err != nil {
			t.Fatal(err)
		}

		writer := depot.NewSlotWriter(&grant, depot.Route{})
		err = writer.Put(t.Context(), depot.Object{Slot: c.slot, Stream: depot.StreamOutput}, make([]byte, c.size))
		writer.Close()
		if refused := errors.As(err, new(*depot.Refusal)); refused != c.refused || !refused && err != nil {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestDepotInS3Bucket(t *testing.T) { // R39
	t.Parallel()
	weed := needSeaweedFS(t)
	w := newWorld(t)
	location := w.startS3(weed)
	h := w.hostWithoutLink("kiosk")
	use := []string{"depot", "use", "s3://bucket/fleet", "--endpoint", location.URL, "--pin", location.Pin}
	w.fails(1, "no credentials for S3", use...)
	w.env = append(w.env, "AWS_SHARED_CREDENTIALS_FILE="+w.saveScript("keys", "[default]\naws_access_key_id="+s3AccessKey+"\naws_secret_access_key=wrong\n"))
	w.fails(9, "SignatureDoesNotMatch", use...)
	w.env = append(w.env, "AWS_ACCESS_KEY_ID="+s3AccessKey, "AWS_SECRET_ACCESS_KEY="+s3SecretKey)
	w.must("fleet", use...)

	t.Run("policy", func(t *testing.T) { checkPolicy(t, location) })
	t.Run("shelf", func(t *testing.T) { checkShelf(t, location) })
	t.Run("follow", func(t *testing.T) { w.as(t).followsThroughDepot(h) })
	t.Run("files", func(t *testing.T) { w.as(t).carriesFiles() })
	t.Run("only new", func(t *testing.T) { w.as(t).collectsGrowingFile() })
	t.Run("order ends before its links", func(t *testing.T) {
		w := w.as(t)
		w.fails(2, "must expire by", "run", "kiosk", "--file", w.dir+"/keys", "--expires", "10d", "--", "true")
		if left := time.Until(w.order("kiosk/carry").ExpiresAt.Time); left > 6*24*time.Hour {
			t.Errorf("the order with files expires in %v", left)
		}
		if out := w.must("fleet", "run", "kiosk", "--expires", "10d", "--", "echo", "confidential"); out != "confidential\n" {
			t.Errorf("want the output of an order without files, got %q", out)
		}
	})
	w.wantNowhere("confidential", w.dir+"/plane", w.dir+"/s3")
}

// collectsGrowingFile keeps a copy of a file on the machine kiosk up to date.
func (w *world) collectsGrowingFile() {
	for _, saved := range []string{"for 1 file", "received 5 bytes for 1 file"} {
		w.must("fleet", "run", "kiosk", "--", "sh", "-c", `[ -e readings ] || yes | head -c 10000 >readings; echo more >>readings`)
		if r := w.run("fleet", "run", "kiosk", "--fetch", "readings", "--to", w.dir+"/collected", "--only-new"); r.exit != 0 || !strings.Contains(r.err, saved) {
			w.t.Errorf("got %s, want %q", r, saved)
		}
	}
	w.wantFile("collected/kiosk/readings", strings.Repeat("y\n", 5000)+"more\nmore\n")
}

// withoutPost returns a stand-in for a store that has no POST policies. It passes all other requests on, unless it is stalled.
func (w *world) withoutPost(location depot.Location, stalled *atomic.Bool) depot.Location {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: strings.TrimPrefix(location.URL, "https://")})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(answer http.ResponseWriter, r *http.Request) {
		if stalled.Load() {
			<-w.t.Context().Done()
			return
		}
		if r.Method == http.MethodPost {
			http.Error(answer, "<Error><Code>NotImplemented</Code></Error>", http.StatusNotImplemented)
			return
		}
		proxy.ServeHTTP(answer, r)
	}))

	listener, err := net.Listen("tcp", w.lab.PlaneAddr()+":0")
	if err != nil {
		w.t.Fatal(err)
	}

	server.Listener.Close()
	server.Listener = listener
	server.StartTLS()
	w.t.Cleanup(server.Close)

	location.URL = server.URL
	location.Pin = depot.PinOf(server.Certificate())
	return location
}

func TestDepotInBucketThatRefusesPost(t *testing.T) { // R39
	t.Parallel()
	weed := needSeaweedFS(t)
	w := newWorld(t)
	var stalled atomic.Bool
	location := w.withoutPost(w.startS3(weed), &stalled)
	h := w.hostWithoutLink("kiosk")
	w.env = append(w.env, "AWS_ACCESS_KEY_ID="+s3AccessKey, "AWS_SECRET_ACCESS_KEY="+s3SecretKey)
	w.fails(9, "NoSuchBucket", "depot", "use", "s3://typo", "--endpoint", location.URL, "--pin", location.Pin)
	if out := w.must("fleet", "depot", "use", "s3://bucket/fleet", "--endpoint", location.URL, "--pin", location.Pin); !strings.Contains(out, "presigned PUT") {
		t.Errorf("want uploads by PUT, got %q", out)
	}

	w.followsThroughDepot(h)
	w.must("fleet", "run", "kiosk", "--id", "carry", "--file", w.saveScript("data", "content\n"), "--fetch", "data", "--", "true")
	w.must("fleet", "order", "output", "carry", "--to", w.dir+"/fetched")
	w.wantFile("fetched/kiosk/data", "content\n")
	w.collectsGrowingFile()

	t.Run("restriction skips only a stalled bucket", func(t *testing.T) { // R49
		w := w.as(t)
		w.must("fleet", "team", "init", w.dir+"/team", "--git")

		for _, name := range []string{"working", "stalled"} {
			key := w.dir + "/" + name
			w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
			w.must("fleet", "team", "add", name, "--key", key+".pub")

			stalled.Store(name == "stalled")
			got := w.run("fleet", "team", "add", name, "--key", key+".pub", "--view")
			if skipped := strings.Contains(got.err, "without the depot"); got.exit != 0 || skipped != stalled.Load() {
				t.Errorf("%s bucket: got %s", name, got)
			}
		}
	})
}

func TestGuideWithoutSSHWorksWithS3(t *testing.T) { // R4, R39
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorldWithBucket(t)
	w.followsGuideWithoutSSH(w.dir + "/s3")
}
