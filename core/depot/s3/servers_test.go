package s3

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/shelftest"
	"fleet.example/fleet/core/protocol/wire"
)

// server is a real S3 server on loopback. contrib/test/e2e runs SeaweedFS.
type server struct {
	t                     *testing.T
	program, dir, address string
}

func needServer(t *testing.T, name, program string) *server {
	tier.Slow(t)
	t.Parallel()
	path, _ := filepath.Abs(filepath.Join("../../../.cache", program, "bin", program))
	if _, err := os.Stat(path); err != nil {
		t.Skip(name + " is not installed; contrib/setup.sh test installs it with micromamba")
	}
	s := &server{t: t, program: path, dir: t.TempDir()}
	s.address = s.freeAddress()
	return s
}

// freeAddress returns a port that no client of another test takes meanwhile, because clients on Linux use 127.0.0.1.
func (s *server) freeAddress() string {
	listener, err := net.Listen("tcp", "127.0.0.39:0")
	if err != nil {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	must(s.t, err)
	defer listener.Close()
	return listener.Addr().String()
}

func (s *server) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), s.program, args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"HOME=" + s.dir, "GARAGE_CONFIG_FILE=garage.toml",
		"MINIO_ROOT_USER=" + accessKey, "MINIO_ROOT_PASSWORD=" + secretKey, "MINIO_UPDATE=off", "MINIO_BROWSER=off"}
	return cmd
}

func (s *server) start(args ...string) {
	cmd := s.command(args...)
	var output bytes.Buffer
	cmd.Stdout = &output
	cmd.Stderr = &output
	must(s.t, cmd.Start())
	s.t.Cleanup(func() {
		cmd.Wait()
		if s.t.Failed() {
			s.t.Logf("the server's log:\n%s", &output)
		}
	})
}

// await repeats a step until the server is ready for it.
func (s *server) await(step func() error) {
	s.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for err := step(); err != nil; err = step() {
		if time.Now().After(deadline) {
			s.t.Fatalf("waiting: got %v, want success before the deadline", err)
		}
		<-time.After(100 * time.Millisecond)
	}
}

func (s *server) run(args ...string) (output []byte) {
	s.t.Helper()
	s.await(func() (err error) {
		output, err = s.command(args...).Output()
		return err
	})
	return output
}

// open puts TLS in front of the server, as its users do.
func (s *server) open(bucket string) *Bucket {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.address})
	proxy.Transport = &http.Transport{DisableKeepAlives: true, ExpectContinueTimeout: time.Minute}
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	return openBehindTLS(s.t, proxy, bucket)
}

// check does what fleet depot use, a submission and a machine do.
func (s *server) check(want UploadMethod, others ...UploadMethod) {
	t := s.t
	b := s.open("bucket")
	var found UploadMethod
	s.await(func() (err error) {
		found, err = b.ProbeUploadMethod(t.Context())
		return err
	})

	if found != want {
		t.Errorf("want uploads by %q, got %q", want, found)
	}
	if _, err := s.open("typo").Get(t.Context(), newObject()); !errors.As(err, new(*depot.Refusal)) {
		t.Errorf("want a refusal for a missing bucket, got %v", err)
	}

	reserved, err := b.Reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(time.Hour)})
	must(t, err)
	shelftest.Run(t, b, reserved, b.Client)

	for _, uploads := range append(others, want) {
		b.UploadMethod = uploads
		reserved, err := b.reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(2 * maxURLLifetime)})
		must(t, err)
		s.carriesFiles(b, reserved)

		last := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput, SequenceNumber: depot.MaxOutputPuts - 1}
		grant, err := reserved.Grant(last.Slot, depot.StreamOutput)
		must(t, err)
		writer := depot.NewSlotWriter(&grant, depot.Route{})
		t.Cleanup(writer.Close)
		must(t, writer.Put(t.Context(), last, []byte("end")))
		if data, err := b.Get(t.Context(), last); string(data) != "end" {
			t.Errorf("%s: want the object, got %q, %v", uploads, data, err)
		}
		other := newObject()
		refusal := writer.Put(t.Context(), other, []byte("x"))
		if _, err := b.Get(t.Context(), other); refusal == nil || !errors.Is(err, depot.ErrObjectNotFound) {
			t.Errorf("%s: a machine has written to another slot: %v, %v", uploads, refusal, err)
		}
	}
}

// carriesFiles uses enough objects for the receiver to fetch some ahead.
func (s *server) carriesFiles(b *Bucket, reserved depot.Reservation) {
	t := s.t
	archive := make([]byte, 2*depot.FilesPieceBytes+1)
	files, err := depot.UploadOrderFiles(t.Context(), reserved, depot.Route{}, bytes.NewReader(archive), false, nil)
	must(t, err)

	dir, ignore := t.TempDir(), func(wire.OrderDownload) {}
	offer, err := b.DownloadOffer(t.Context(), files, dir, ignore)
	must(t, err)
	received, err := b.DownloadArchive(t.Context(), offer, dir, ignore)
	must(t, err)
	defer received.Close()

	if got, err := io.ReadAll(received); err != nil || !bytes.Equal(got, archive) {
		t.Errorf("got %d bytes and the error %v, want the archive", len(got), err)
	}
}

func TestMinIOTakesFormsAndPuts(t *testing.T) {
	s := needServer(t, "MinIO", "minio")
	s.start("server", "--quiet", "--address", s.address, "data")
	s.await(func() error { return s.admin().MakeBucket(t.Context(), "bucket", minio.MakeBucketOptions{}) })
	s.check(UploadByForm, UploadByPut)
	s.followsLifecycleAdvice()
}

func TestGarageGetsPutsBecauseItRefusesOldForms(t *testing.T) {
	s := needServer(t, "Garage", "garage")
	rpc := s.freeAddress()
	for rpc == s.address {
		rpc = s.freeAddress()
	}

	must(t, os.WriteFile(s.dir+"/garage.toml", fmt.Appendf(nil, `metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = %[1]q
rpc_public_addr = %[1]q
rpc_secret = %q
[s3_api]
s3_region = "us-east-1"
api_bind_addr = %q
`, rpc, secretKey, s.address), 0o600))

	s.start("server")
	node, _, _ := bytes.Cut(s.run("node", "id", "-q"), []byte("@"))
	s.run("layout", "assign", "-z", "here", "-c", "1G", string(node))
	s.run("layout", "apply", "--version", "1")
	s.run("bucket", "create", "bucket")
	s.run("key", "import", "--yes", accessKey, secretKey)
	s.run("bucket", "allow", "--read", "--write", "--owner", "--key", accessKey, "bucket")
	s.check(UploadByPutOrForm, UploadByForm)
	s.followsLifecycleAdvice()
}

// followsLifecycleAdvice adds the rules that fleet prints for a new bucket, after which fleet must have no more advice.
func (s *server) followsLifecycleAdvice() {
	t := s.t
	advice := strings.Join(s.open("bucket").LifecycleAdvice(t.Context()), "\n")
	_, printed, _ := strings.Cut(advice, "{")
	var rules []struct {
		ID, Status string
		Filter     struct{ Prefix string }
		Expiration struct {
			Days                      lifecycle.ExpirationDays
			ExpiredObjectDeleteMarker lifecycle.ExpireDeleteMarker
		}
	}
	must(t, json.Unmarshal([]byte("[{"+printed+"]"), &rules))

	config := lifecycle.NewConfiguration()
	for _, r := range rules {
		expiration := lifecycle.Expiration{Days: r.Expiration.Days, DeleteMarker: r.Expiration.ExpiredObjectDeleteMarker}
		filter := lifecycle.Filter{Prefix: r.Filter.Prefix}
		config.Rules = append(config.Rules, lifecycle.Rule{ID: r.ID, Status: r.Status, RuleFilter: filter, Expiration: expiration})
	}
	must(t, s.admin().SetBucketLifecycle(t.Context(), "bucket", config))

	if left := s.open("bucket").LifecycleAdvice(t.Context()); len(left) > 0 {
		t.Errorf("got the advice %q after following %q", left, advice)
	}
}

func (s *server) admin() *minio.Client {
	client, err := minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Region: "us-east-1", MaxRetries: 1})
	must(s.t, err)
	return client
}
