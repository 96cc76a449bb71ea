package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/printable"
)

// awsKeys are the credentials for a bucket.
type awsKeys struct {
	accessKeyID          string
	secret, sessionToken secret.Text
	expiresAt            time.Time // zero if they do not end, or if fleet does not know when
}

func newAWSKeys(id, secretKey, token string, expires time.Time) awsKeys {
	return awsKeys{id, secret.FromString(secretKey), secret.FromString(token), expires}
}

func (k awsKeys) isComplete() bool { return k.accessKeyID != "" && k.secret.Reveal() != "" }

// awsProfile is the selected profile of the AWS tools.
type awsProfile struct {
	name          string
	searchedFiles []string          // the configuration, and then the credentials, which take precedence
	settings      map[string]string // nil if no file has the profile
	keySourceFile string            // the file that says how to get the keys, if the library can follow it
	s3Endpoint    string            // the endpoint_url that is only for S3
}

func readProfile(getenv func(string) string) (awsProfile, error) {
	for _, variable := range []string{"AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"} {
		value := getenv(variable)
		isJWT := strings.HasPrefix(value, "eyJ")
		if isJWT || strings.Contains(value, "\n") { // later errors would quote the value
			return awsProfile{}, fmt.Errorf("%s must be a file path, not the file's contents", variable)
		}
	}

	dir := filepath.Join(cmp.Or(getenv("HOME"), "/"), ".aws")
	p := awsProfile{name: cmp.Or(getenv("AWS_PROFILE"), "default"), searchedFiles: []string{
		cmp.Or(getenv("AWS_CONFIG_FILE"), filepath.Join(dir, "config")),
		cmp.Or(getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(dir, "credentials")),
	}}

	for _, path := range p.searchedFiles {
		file, err := ini.LoadSources(ini.LoadOptions{SkipUnrecognizableLines: true, AllowNestedValues: true}, path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil { // the text of err might quote a secret
			return p, fmt.Errorf("cannot parse %s as an AWS profile file", path)
		}

		for _, name := range []string{p.name, "profile " + p.name} {
			if section, err := file.GetSection(name); err == nil {
				p.mergeSettings(path, section.KeysHash())
				p.s3Endpoint = cmp.Or(s3EndpointIn(section), p.s3Endpoint)
			}
		}

		if section, err := file.GetSection("services " + p.settings["services"]); err == nil {
			p.s3Endpoint = cmp.Or(s3EndpointIn(section), p.s3Endpoint)
		}
	}

	return p, nil
}

// s3EndpointIn returns the endpoint_url that is indented below "s3 =".
func s3EndpointIn(section *ini.Section) string {
	for _, line := range section.Key("s3").NestedValues() {
		if name, value, _ := strings.Cut(line, "="); strings.TrimSpace(name) == "endpoint_url" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// tokenExpiry returns the time that a login tool has written beside a session token, or zero. AWS defines no such setting.
func (p *awsProfile) tokenExpiry() time.Time {
	for _, name := range []string{"aws_credential_expiration", "aws_session_expiration", "aws_expiration", "x_security_token_expires", "expiration"} {
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z0700", "2006-01-02 15:04:05Z07:00", time.DateTime} {
			if end, err := time.Parse(layout, p.settings[name]); err == nil {
				return end
			}
		}
	}
	return time.Time{}
}

func (p *awsProfile) mergeSettings(path string, settings map[string]string) {
	if p.settings == nil {
		p.settings = map[string]string{}
	}
	for name, value := range settings {
		p.settings[name] = value
		if name == "aws_access_key_id" || name == "credential_process" || name == "sso_role_name" {
			p.keySourceFile = path
		}
	}
}

// Region returns the region that the AWS tools would use.
func Region(getenv func(string) string) string {
	p, _ := readProfile(getenv) // findAWSKeys reports the error if it needs the profile
	return cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION"), p.settings["region"], "us-east-1")
}

// Endpoint returns the URL that the AWS tools would use for S3, or "" for that of AWS.
func Endpoint(getenv func(string) string) string {
	p, _ := readProfile(getenv) // findAWSKeys reports the error if it needs the profile
	if strings.EqualFold(cmp.Or(getenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"), p.settings["ignore_configured_endpoint_urls"]), "true") {
		return ""
	}
	return cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), p.s3Endpoint, p.settings["endpoint_url"])
}

// findAWSKeys returns the credentials. AWS_CREDENTIAL_EXPIRATION counts for each session token that has no end of its own.
func findAWSKeys(getenv func(string) string) (awsKeys, error) {
	k, err := keysFromFirstSource(getenv)
	end := getenv("AWS_CREDENTIAL_EXPIRATION")
	if err != nil || end == "" || k.sessionToken.Reveal() == "" || !k.expiresAt.IsZero() {
		return k, err
	}
	if k.expiresAt.UnmarshalText([]byte(end)) != nil {
		return k, fmt.Errorf("AWS_CREDENTIAL_EXPIRATION must be an RFC 3339 time, not %.40q", end)
	}
	return k, nil
}

// keysFromFirstSource looks at the environment and at the profile, and then asks the program aws. It asks no metadata service.
func keysFromFirstSource(getenv func(string) string) (awsKeys, error) {
	k := newAWSKeys(getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN"), time.Time{})
	if k.isComplete() {
		return k, nil
	}

	p, err := readProfile(getenv)
	if err != nil {
		return k, err
	}
	if p.settings == nil && getenv("AWS_WEB_IDENTITY_TOKEN_FILE") == "" {
		return k, fmt.Errorf("no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the profile %s in %s",
			p.name, strings.Join(p.searchedFiles, " or "))
	}

	if p.keySourceFile != "" && p.settings["role_arn"] == "" { // the library would ignore the role
		// The text of an error might quote a secret. aws has its own attempt, and can also renew an SSO login.
		if k, err := keysFromProfile(p); err == nil && k.isComplete() {
			if k.expiresAt.IsZero() && k.sessionToken.Reveal() != "" {
				k.expiresAt = p.tokenExpiry()
			}
			return k, nil
		}
	}

	if k, err = keysFromAWSCLI(getenv); err != nil {
		return k, fmt.Errorf("no credentials for S3 in the profile %s: aws configure export-credentials: %w", p.name, err)
	}

	return k, nil
}

// keysFromProfile lets the library follow a profile. It may run the profile's credential_process, and cannot be cancelled.
func keysFromProfile(p awsProfile) (awsKeys, error) {
	type keysResult struct {
		keys awsKeys
		err  error
	}

	answered := make(chan keysResult, 1)
	go func() { // if the program hangs, this goroutine ends with the command
		v, err := credentials.NewFileAWSCredentials(p.keySourceFile, p.name).GetWithContext(nil)
		answered <- keysResult{newAWSKeys(v.AccessKeyID, v.SecretAccessKey, v.SessionToken, v.Expiration), err}
	}()

	select {
	case a := <-answered:
		return a.keys, a.err
	case <-time.After(credentialCommandTimeout):
		return awsKeys{}, context.DeadlineExceeded
	}
}

const (
	credentialCommandTimeout = 2 * time.Minute // aws may ask for a one-time code
	maxAWSOutput             = 64 << 10
)

// limitedBuffer drops what exceeds maxAWSOutput.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.data = append(b.data, p[:min(len(p), maxAWSOutput-len(b.data))]...)
	return len(p), nil
}

func keysFromAWSCLI(getenv func(string) string) (awsKeys, error) {
	ctx, cancel := context.WithTimeout(context.Background(), credentialCommandTimeout)
	defer cancel()

	var stdout, stderr limitedBuffer
	cmd := exec.CommandContext(ctx, "aws", "configure", "export-credentials", "--format", "process")

	// For a profile without credentials, aws would fall back on the role of the host.
	cmd.Env = append(os.Environ(), "AWS_EC2_METADATA_DISABLED="+cmp.Or(getenv("AWS_EC2_METADATA_DISABLED"), "true"))
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil {
		return awsKeys{}, fmt.Errorf("%.400s", printable.Line(cmp.Or(string(bytes.TrimSpace(stderr.data)), err.Error())))
	}

	return parseProcessCredentials(stdout.data)
}

// parseProcessCredentials parses the format of credential_process.
func parseProcessCredentials(text []byte) (awsKeys, error) {
	var doc struct {
		AccessKeyID     string    `json:"AccessKeyId"`
		SecretAccessKey string    `json:"SecretAccessKey"`
		SessionToken    string    `json:"SessionToken"`
		Expiration      time.Time `json:"Expiration"`
	}
	err := json.Unmarshal(text, &doc)
	k := newAWSKeys(doc.AccessKeyID, doc.SecretAccessKey, doc.SessionToken, doc.Expiration)
	if err != nil || !k.isComplete() {
		return awsKeys{}, errors.New("its output contains no credentials")
	}
	return k, nil
}
