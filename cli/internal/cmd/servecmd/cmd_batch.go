package servecmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/text/encoding"

	"idlemesh/cli/internal/filebatch"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/mesh/client"
)

// BatchCommand returns `meshctl batch`.
func (t Commands) BatchCommand() *cli.Command {
	return &cli.Command{
		Name: "batch", Usage: "Run a model over a file of texts or a folder of recordings or images",
		ArgsUsage: "NAME INPUT OUTPUT.jsonl|FOLDER",
		Description: "# INPUT is a .csv, .tsv, .jsonl or .txt file, or a folder. Repeat a command to resume it.\n" +
			"meshctl batch minilm sentences.csv vectors.jsonl\nmeshctl batch whisper recordings transcripts.jsonl\n" +
			"meshctl batch smolvlm photos captions.jsonl --prompt \"What is in this photo?\"\n" +
			"meshctl batch llama reviews.csv summaries.jsonl --column review --prompt \"Summarise this:\"\n" +
			"meshctl batch sdxl prompts.txt pictures --steps 30",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{
				Name: "column", Usage: "`NAME` of the column or field with the text",
				DefaultText: "text, prompt, sentence or input",
			},
			encodingFlag("the input file"),
			&cli.StringFlag{
				Name: "prompt", Usage: "`TEXT` that precedes each item; a reranker's query; a question about each image",
			},
			&cli.StringFlag{Name: "system", Usage: "System prompt `TEXT`"},
			&cli.Float64Flag{Name: "temperature", Usage: "Sampling temperature `T`; 0 is greedy"},
			&cli.IntFlag{Name: "max-tokens", Usage: "Generate at most `N` tokens for each item"},
			&cli.BoolFlag{Name: "truncate", Usage: "Cut texts that are too long for an embedding, reranking or image model"},
			&cli.StringFlag{Name: "language", Usage: "ISO 639-1 `CODE` of the recordings", DefaultText: "detected"},
			&cli.IntFlag{Name: "max-replicas", Value: 4, Usage: "Use up to `N` replicas"},
		}, imageFlags(), jobFlags("For each replica, ")),
		Action: term.WithOperands(3, 3, t.batch),
	}
}

type batchSummary struct {
	Output string  `json:"output"`
	Items  int     `json:"items"`
	Sent   int     `json:"sent"` // to the model by this run
	Failed int     `json:"failed"`
	Cost   float64 `json:"cost"` // of this run in credits, with loading and rent
	// Unchecked says that the cost includes a job that no check could cover.
	Unchecked bool `json:"unchecked"`

	bill sessionBill
}

func (t Commands) batch(c *cli.Context, args []string) error {
	name, input, output := args[0], args[1], args[2]
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	model, err := cat.Get(name)
	if errors.Is(err, catalogue.ErrNotFound) {
		return &term.Refusal{Status: 5, Text: fmt.Sprintf("batch: the catalogue has no model %q", name),
			Next: "meshctl models add, or models use"}
	} else if err != nil {
		return err
	}
	requests, err := newItemRequests(c, model)
	if err != nil {
		return err
	}
	items, err := t.readItems(c, model, input, output)
	if err != nil {
		return err
	}
	if model.Task() == pipeline.Images {
		requests.folder = output
		filebatch.CountRepetitions(items)
		if output, err = imageFolder(output); err != nil {
			return err
		}
	}
	lock, err := lockOutput(cat.Home, output)
	if err != nil {
		return err
	}
	defer lock.Release()
	b, err := filebatch.Open(output, requests.settings(), items)
	if err != nil {
		return term.Usage("", "batch: %v", err)
	}
	defer b.Close()
	v := batchSummary{Output: output, Items: len(items), Sent: b.Left()}
	if v.Sent > 0 {
		if v.bill, err = t.runBatch(c, b, requests, v.Items); err != nil {
			t.printBill(v.bill)
			t.State("stopped", fmt.Sprintf("%d of %d items are left; repeat the command to resume", b.Left(), v.Items))
			return err
		}
	}
	failures, err := b.Finish()
	if err != nil {
		return fmt.Errorf("batch: %w", err)
	}
	return t.reportBatch(c, v, failures)
}

func (t Commands) readItems(
	c *cli.Context, model catalogue.Entry, input, output string,
) (items []filebatch.Item, err error) {
	if model.Task() != pipeline.Images && !strings.EqualFold(filepath.Ext(output), ".jsonl") {
		return nil, term.Usage("", "batch: the results are JSON lines, so the name of %s must end in .jsonl", output)
	}
	images := model.Images != nil && !filebatch.IsTextFile(input)
	for _, flag := range []string{"column", "encoding"} {
		if images && c.IsSet(flag) {
			return nil, term.Usage("", "batch: --%s does not apply to images", flag)
		}
	}
	encoding, err := readEncoding(c)
	if err != nil {
		return nil, err
	}
	if images || model.Task() == pipeline.Transcription {
		items, err = filebatch.ListFiles(input, output)
	} else {
		items, err = filebatch.ReadTexts(input, c.String("column"), encoding, t.State)
	}
	if err != nil || len(items) == 0 {
		return nil, term.Usage("", "batch: %s: %v", input, cmp.Or(err, errors.New("it has no items")))
	}
	return items, nil
}

func lockOutput(home, output string) (*localnode.NodeLock, error) {
	dir := filepath.Join(home, "locks")
	path, err := filepath.Abs(output)
	if err = errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		return nil, err
	}
	lock, err := localnode.TakeNodeLock(filepath.Join(dir, fmt.Sprintf("%.8x", sha256.Sum256([]byte(path)))))
	if errors.Is(err, localnode.ErrTaken) {
		err = fmt.Errorf("batch: another batch is writing %s; wait for it, or choose another file", output)
	}
	return lock, err
}

// runBatch computes the missing results.
func (t Commands) runBatch(
	c *cli.Context, b *filebatch.Batch, requests *itemRequests, total int,
) (bill sessionBill, err error) {
	defer quietFLAC()()
	uncapped := func(apikey.Picocredits) error { return nil }
	err = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		bill, err = t.withSession(ctx, c, cl, sessionOptions{model: requests.model, events: t.Err}, func(s session) error {
			requests.api = openai.NewLocal(s.pool, slog.New(slog.DiscardHandler), uncapped)
			done, scr := make(chan error), term.NewScreen(t.Terminal)
			defer scr.Close()
			go func() { done <- b.Run(ctx, requests.batchModel(c.Int("max-replicas"))) }()
			for reported := ""; ; {
				select {
				case err := <-done:
					return err
				case reason := <-requests.waiting:
					if reason != reported {
						reported = reason
						scr.Close()
						t.State("waiting", reason)
					}
				case notice := <-requests.rejected:
					scr.Close()
					t.State("rejected", notice)
				case <-time.After(200 * time.Millisecond):
					n := total - b.Left()
					scr.At("items", uint64(n), uint64(total), fmt.Sprintf("%d of %d", n, total))
				}
			}
		})
		return err
	})
	return bill, err
}

func (t Commands) reportBatch(c *cli.Context, v batchSummary, failures []string) error {
	const maxShown = 10
	v.Failed = len(failures)
	v.Cost = v.bill.credits
	v.Unchecked = v.bill.unchecked
	for _, failure := range failures[:min(v.Failed, maxShown)] {
		t.State("failed", failure)
	}
	err := term.Show(t.Terminal, c, v, []term.Column[batchSummary]{
		{Head: "output", Cell: func(v batchSummary) string { return v.Output }},
		{Head: "items", Cell: func(v batchSummary) string { return fmt.Sprint(v.Items) }},
		{Head: "sent", Cell: func(v batchSummary) string { return fmt.Sprint(v.Sent) }},
		{Head: "failed", Cell: func(v batchSummary) string { return fmt.Sprint(v.Failed) }},
		{Head: "cost", Cell: func(v batchSummary) string { return v.bill.String() + v.bill.uncheckedText() }, Money: true},
	})
	if err != nil || v.Failed == 0 {
		return err
	}
	return &term.Refusal{Status: 1, Next: "correct them and repeat the command, which keeps the other results",
		Text: fmt.Sprintf("batch: %d of %d items failed; %s has the error of each", v.Failed, v.Items, v.Output)}
}

func encodingFlag(text string) cli.Flag {
	return &cli.StringFlag{
		Name: "encoding", Usage: "`NAME` of the encoding of " + text + ", such as windows-1252", DefaultText: "utf-8",
	}
}

// readEncoding returns the encoding that --encoding names, or nil.
func readEncoding(c *cli.Context) (encoding.Encoding, error) {
	if !c.IsSet("encoding") {
		return nil, nil
	}
	e, err := term.ParseEncoding(c.String("encoding"))
	if err != nil {
		return nil, term.Usage("", "%s--encoding: %v", term.Prefix(term.CommandName(c)), err)
	}
	return e, nil
}
