package servecmd

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/filebatch"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/atomicfile"
)

// imageJournal is the file in a batch's folder of images that has a line for each prompt.
const imageJournal = "images.jsonl"

// imageFlags returns the flags of `meshctl batch` that apply only to image models.
func imageFlags() []cli.Flag {
	const own = "the model's own"
	return []cli.Flag{
		&cli.StringFlag{Name: "size", Usage: "Generate images of `WIDTHxHEIGHT` pixels", DefaultText: own},
		&cli.IntFlag{Name: "steps", Usage: "Take `N` denoising steps for each image", DefaultText: own},
		&cli.Float64Flag{Name: "guidance", Usage: "Guidance `SCALE` of the images", DefaultText: own},
		&cli.StringFlag{Name: "negative-prompt", Usage: "`TEXT` that describes what the images should not show"},
		&cli.UintFlag{Name: "seed", Usage: "Seed `N` of the images; each repetition of a prompt gets the next"},
	}
}

// readImageFlags returns what all images of a batch have in common.
func readImageFlags(c *cli.Context, spec *pipeline.ImageSpec) (protocol.ImageRequest, error) {
	if spec == nil {
		return protocol.ImageRequest{}, errors.New("batch: the model's entry lists no sizes; add the model again")
	}
	chosen := pipeline.ImageSettings{Size: c.String("size")}
	if c.IsSet("steps") {
		chosen.Steps = new(c.Int("steps"))
	}
	if c.IsSet("guidance") {
		chosen.Guidance = new(c.Float64("guidance"))
	}
	q, err := spec.Request(chosen)
	if err != nil {
		return q, term.Usage("", "batch: --%s", term.Clean(err.Error()))
	}
	q.NegativePrompt, q.Seed = c.String("negative-prompt"), uint64(c.Uint("seed"))
	return q, nil
}

// imageFolder creates the folder of a batch of images, and returns the path of its journal.
func imageFolder(folder string) (journal string, _ error) {
	if err := os.MkdirAll(folder, 0o777); err != nil {
		return "", term.Usage("name a folder for the images", "batch: %v", term.PlainError(err))
	}
	return filepath.Join(folder, imageJournal), nil
}

// generateImage generates the image of one prompt, and saves it in the batch's folder.
func (r *itemRequests) generateImage(ctx context.Context, items []filebatch.Item) ([]filebatch.Result, error) {
	q, item := r.image, items[0]
	q.Prompt = strings.TrimSpace(r.prompt + " " + item.Text)
	q.Seed += uint64(item.Repetition)
	fields := map[string]any{
		"model": r.model.Name, "prompt": q.Prompt, "negative_prompt": q.NegativePrompt, "seed": q.Seed,
		"size": fmt.Sprintf("%dx%d", q.Width, q.Height), "steps": q.Steps, "guidance": q.Guidance,
	}
	if r.truncate {
		fields["truncate"] = true
	}
	handover.Report(ctx, "request", fields)
	request, _ := json.Marshal(fields) // The guidance has been checked, so it is a finite number.
	body, err := r.api.Post(ctx, "/v1/images/generations", "application/json", bytes.NewReader(request))
	if refusal, ok := errors.AsType[*web.Error](err); ok && refusal.Code == openai.CodeRejectedImage {
		r.rejected <- fmt.Sprintf("%v: %s", item.Source, refusal.Message)
		return []filebatch.Result{{Seed: &q.Seed, Rejected: true}}, nil
	}
	if err != nil {
		return nil, err
	}
	var response struct {
		Data [1]struct {
			PNG []byte `json:"b64_json"`
		}
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, err
	}
	name := imageName(item.Text, request)
	err = atomicfile.WriteFile(filepath.Join(r.folder, name), response.Data[0].PNG)
	return []filebatch.Result{{Image: name, Seed: &q.Seed}}, err
}

// imageName returns the first words of a prompt and a hash of its request, so that a file keeps its name when lines are
// added to the input.
func imageName(prompt string, request []byte) string {
	const maxRunes = 48
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	start := []rune(strings.Join(strings.FieldsFunc(strings.ToLower(prompt), isSeparator), "-"))
	stem := string(start[:min(len(start), maxRunes)])
	return strings.TrimPrefix(fmt.Sprintf("%s-%.6x.png", strings.TrimSuffix(stem, "-"), sha256.Sum256(request)), "-")
}
