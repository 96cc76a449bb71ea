package orderrun

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"fleet.example/fleet/agentd/doorbell"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/rmtree"
)

const (
	// objectsDir has the objects of the files until they are unpacked.
	objectsDir = shim.PhasesDir + "/.objects"
	// arrivedFile exists once the unpacked files are flushed.
	arrivedFile = shim.PhasesDir + "/.arrived"
)

// Each record of the progress causes a report to the plane. The first one follows after firstProgressDelay. The delay is then
// a quarter of the time that the download has taken, within the other two limits.
const (
	firstProgressDelay  = 3 * time.Second
	minProgressInterval = 10 * time.Second
	maxProgressInterval = time.Minute
)

// downloadAndUnpackFiles puts the files and the machine's entry into their directory.
func (c *carrier) downloadAndUnpackFiles(ctx context.Context) error {
	if shim.HasMarker(c.Dir, arrivedFile) {
		return nil
	}

	p := &c.plan
	dir := filepath.Join(c.Dir, shim.FilesDir)
	err := errors.Join(rmtree.Remove(dir), os.Mkdir(dir, 0o700))
	if err == nil && p.Files != nil {
		err = c.downloadFiles(ctx, dir)
	}
	if err == nil && p.EachFile != nil {
		err = p.EachFile.unpack(filepath.Join(c.Dir, entryDir), dir)
	}
	if err == nil && p.GuardFiles {
		err = checkLimitedKeyFiles(dir)
	}
	if err != nil {
		return err
	}

	if p.Phases == nil && !c.shutdownPending() { // the command starts at once, and no other carrier follows it
		return nil
	}
	if err := shim.SyncTree(dir); err != nil {
		return err
	}

	return os.WriteFile(filepath.Join(c.Dir, arrivedFile), nil, 0o600)
}

// downloadFiles downloads the files and unpacks them into dir. It continues the download of an earlier carrier.
func (c *carrier) downloadFiles(ctx context.Context, dir string) error {
	p := &c.plan
	objects := filepath.Join(c.Dir, objectsDir)
	if err := os.MkdirAll(objects, 0o700); err != nil {
		return err
	}
	defer rmtree.Remove(objects)
	defer depot.LowerGCTarget()()

	route := depot.Route{Proxy: proxy.Setting{URL: secret.FromString(p.Proxy), NoProxy: p.NoProxy}, ProxyRootsPEM: p.ProxyRoots}
	if p.KeysToRecheck != nil {
		source := proxy.SettingSource{DataDir: string(p.KeysToRecheck.DataDir), ServiceEnvSetting: route.Proxy}
		route.CurrentProxy = source.Current
		route.OnNoConnection = func() { doorbell.MarkNoConnection(source.DataDir) }
	}

	route.ClockLag = func() time.Duration { return c.clockLagBehindPlane(ctx) }
	client := depot.NewClient(p.DepotURL, p.DepotPin, route)
	defer client.Close()

	tell, stop := startProgressRecorder(c.Dir, p.Files.SizeBytes)
	defer stop()

	source := &archiveSource{carrier: c, files: p.Files, client: client, downloadDir: objects, onProgress: tell}
	if p.KeysToRecheck != nil {
		source.cache = release.ArchiveCacheIn(string(p.KeysToRecheck.DataDir))
		if p.KeysToRecheck.Release != nil {
			source.releaseName = p.KeysToRecheck.Release.Name
		}
	}

	if err := source.unpackInto(ctx, dir); err != nil {
		return err
	}

	total := wire.OrderDownload{ReceivedBytes: source.downloadedBytes, SizeBytes: p.Files.SizeBytes}
	shim.WriteDownloadStatus(c.Dir, shim.DownloadedFile, total) // a failure costs only a report
	return nil
}

func sizeOfFiles(dir string) (size int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			size += info.Size()
		}
	}
	return size
}

// startProgressRecorder stores the latest argument of report() in the session's directory from time to time, until stop() is
// called.
func startProgressRecorder(dir string, size int64) (report func(wire.OrderDownload), stop func()) {
	var mu sync.Mutex
	latest := wire.OrderDownload{SizeBytes: size}
	ctx, cancel := context.WithCancel(context.Background())
	var recording sync.WaitGroup

	recording.Go(func() {
		began := time.Now()
		for delay := firstProgressDelay; sleep(ctx, delay) == nil; delay = min(max(time.Since(began)/4, minProgressInterval), maxProgressInterval) {
			mu.Lock()
			d := latest
			mu.Unlock()
			shim.WriteDownloadStatus(dir, shim.ProgressFile, d) // a failure costs only a report
		}
	})

	report = func(d wire.OrderDownload) {
		mu.Lock()
		defer mu.Unlock()
		latest = d
	}

	return report, func() {
		cancel()
		recording.Wait()
	}
}
