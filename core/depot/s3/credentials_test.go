package s3

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeAWS prints credentials whose token says whether it may ask a metadata service.
const fakeAWS = `#!/bin/sh
[ "$*" = "configure export-credentials --format process" ] || exit 2
[ "$AWS_PROFILE" != expired ] || { echo "Token has expired and refresh failed" >&2; exit 255; }
echo '{"Version": 1, "AccessKeyId": "from-aws", "SecretAccessKey": "s", "SessionToken": "'$AWS_EC2_METADATA_DISABLED'", "Expiration": "2099-01-02T03:04:05+00:00"}'
`

const fakeConfig = `[default]
region = eu-north-1
[profile static]
aws_access_key_id = from-config
aws_secret_access_key = s
[profile process]
credential_process = helper get
[profile role]
role_arn = arn:aws:iam::1:role/r
source_profile = role
aws_access_key_id = of-the-source
aws_secret_access_key = s
[profile sso]
sso_start_url = https://127.0.0.1/start
sso_account_id = 1
sso_role_name = r
[profile other]
endpoint_url = https://all.example
[profile split]
endpoint_url = https://all.example
services = ours
[services ours]
s3 =
  endpoint_url = https://s3.example
sqs =
  endpoint_url = https://sqs.example
[profile expired]
role_arn = arn:aws:iam::1:role/r
`

// useFakeHome gives the test a home with profiles, and only fake programs.
func useFakeHome(t *testing.T) {
	home := t.TempDir()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}

	t.Setenv("HOME", home)
	t.Setenv("PATH", home)
	must(t, os.Mkdir(home+"/.aws", 0o700))

	for name, text := range map[string]string{
		"aws":              fakeAWS,
		"helper":           "#!/bin/sh\necho '{\"Version\": 1, \"AccessKeyId\": \"from-process\", \"SecretAccessKey\": \"s\"}'\n",
		".aws/config":      fakeConfig,
		".aws/credentials": "[default]\naws_access_key_id = from-credentials\naws_secret_access_key = s\n",
	} {
		must(t, os.WriteFile(filepath.Join(home, name), []byte(text), 0o700))
	}
}

func TestProfilesAreFound(t *testing.T) {
	useFakeHome(t)
	for name, id := range map[string]string{"": "from-credentials", "static": "from-config", "process": "from-process", "role": "from-aws", "sso": "from-aws"} {
		t.Setenv("AWS_PROFILE", name)
		k, err := findAWSKeys(os.Getenv)
		if err != nil || k.accessKeyID != id {
			t.Errorf("%q: want %s, got %s, %v", name, id, k.accessKeyID, err)
		}
		if id == "from-aws" && (k.expiresAt.Year() != 2099 || k.sessionToken.Reveal() != "true") {
			t.Errorf("%q: the end is %v, and AWS_EC2_METADATA_DISABLED is %q", name, k.expiresAt, k.sessionToken.Reveal())
		}
	}

	for name, want := range map[string]string{"expired": "Token has expired", "unknown": "set AWS_ACCESS_KEY_ID"} {
		t.Setenv("AWS_PROFILE", name)
		if _, err := findAWSKeys(os.Getenv); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want %q, got %v", name, want, err)
		}
	}
}

func TestRegionIsThatOfAWSTools(t *testing.T) {
	useFakeHome(t)
	for _, step := range [][3]string{
		{"AWS_PROFILE", "", "eu-north-1"},
		{"AWS_PROFILE", "static", "us-east-1"},
		{"AWS_DEFAULT_REGION", "eu-west-1", "eu-west-1"},
		{"AWS_REGION", "eu-west-2", "eu-west-2"},
	} {
		t.Setenv(step[0], step[1])
		if got := Region(os.Getenv); got != step[2] {
			t.Errorf("%v: got %s", step, got)
		}
	}
}

func TestEndpointIsThatOfAWSTools(t *testing.T) {
	useFakeHome(t)
	for _, step := range [][3]string{
		{"AWS_PROFILE", "", ""},
		{"AWS_PROFILE", "other", "https://all.example"},
		{"AWS_PROFILE", "split", "https://s3.example"},
		{"AWS_ENDPOINT_URL", "https://a.example", "https://a.example"},
		{"AWS_ENDPOINT_URL_S3", "https://b.example", "https://b.example"},
		{"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true", ""},
	} {
		t.Setenv(step[0], step[1])
		if got := Endpoint(os.Getenv); got != step[2] {
			t.Errorf("%v: got %s", step, got)
		}
	}
}

func TestTokenInProfileHasAnEnd(t *testing.T) {
	useFakeHome(t)
	t.Setenv("AWS_CREDENTIAL_EXPIRATION", "2098-01-02T03:04:05Z")
	for line, year := range map[string]int{
		"":                  2098,
		"expiration = soon": 2098,
		"x_security_token_expires = 2099-01-02T03:04:05+01:00": 2099,
		"aws_session_expiration = 2099-01-02T03:04:05+0000":    2099,
		"expiration = 2099-01-02 03:04:05":                     2099,
	} {
		text := "[default]\naws_access_key_id = a\naws_secret_access_key = s\naws_session_token = t\n" + line
		must(t, os.WriteFile(os.Getenv("HOME")+"/.aws/credentials", []byte(text), 0o600))
		if k, err := findAWSKeys(os.Getenv); err != nil || k.expiresAt.Year() != year {
			t.Errorf("%q: got %v, %v", line, k.expiresAt, err)
		}
	}
}

func FuzzParseProcessCredentials(f *testing.F) {
	f.Add([]byte(`{"AccessKeyId": "a", "SecretAccessKey": "s", "Expiration": "2099-01-02T03:04:05Z"}`))
	f.Add([]byte(`{"AccessKeyId": "a"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if k, err := parseProcessCredentials(text); k.isComplete() != (err == nil) {
			t.Errorf("complete is %v, with the error %v", k.isComplete(), err)
		}
	})
}
