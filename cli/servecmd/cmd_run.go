package servecmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/replica"
)

// RunCommand returns `meshctl run`.
func (t Commands) RunCommand() *cli.Command {
	return &cli.Command{
		Name: "run", Usage: "Chat with a language model in the terminal, without a server",
		ArgsUsage: "NAME|PUBLISHER/NAME|FILE|hf:OWNER/REPOSITORY [PROMPT…]",
		Description: "meshctl run hf:HuggingFaceTB/SmolLM2-135M-Instruct\n" +
			"meshctl run llama \"What is a ledger?\"\nmeshctl run llama \"Summarise this:\" < notes.txt",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "system", Usage: "System prompt `TEXT`"},
			&cli.Float64Flag{Name: "temperature", Value: 0.7, Usage: "Sampling temperature `T`; 0 is greedy"},
			&cli.IntFlag{Name: "max-tokens", Usage: "Generate at most `N` tokens in each reply"},
			&cli.Uint64Flag{Name: "seed", Usage: "Sample with the seed `N`", DefaultText: "random"},
			traceFlag(),
		}, replicaFlags()...),
		Action: term.WithOperands(1, math.MaxInt, t.runModel),
	}
}

func (t Commands) runModel(c *cli.Context, args []string) error {
	if temperature := c.Float64("temperature"); !(temperature >= 0 && temperature <= 2) || c.Int("max-tokens") < 0 {
		return term.Usage("", "run: --temperature must be between 0 and 2, and --max-tokens must not be negative")
	}
	if _, err := readReplicaFlags(c); err != nil {
		return err
	}
	prompt, err := t.readPrompt(args[1:])
	if err != nil {
		return err
	}
	model, found, err := t.localModel(c, args[0])
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if !found {
			p, err := t.findPublished(ctx, c, cl, args[0])
			if err != nil {
				return err
			}
			model = p.Entry
			t.State("model", fmt.Sprintf("%v · licence %s", model.Origin, term.Clean(model.Licence)))
		}
		if model.Pipeline != nil {
			return term.Usage("meshctl serve", "run: %s is not a language model", model.Name)
		}
		return t.withSession(ctx, c, cl, model, func(s session) error {
			chat := &chat{Commands: t, c: c, session: s, template: chattemplate.Probe(model.Template, model.ToolTemplate)}
			if prompt != "" {
				return chat.answer(ctx, prompt)
			}
			return chat.converse(ctx)
		})
	})
}

// readPrompt joins the arguments and whatever is piped in. It returns "" if the user is to type the prompts.
func (t Commands) readPrompt(args []string) (string, error) {
	prompt := strings.Join(args, " ")
	if term.IsTerminal(t.In) {
		return prompt, nil
	}
	if f, ok := t.In.(*os.File); ok && prompt != "" {
		// A socket or a device that a parent process has left open would never end.
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() && info.Mode()&os.ModeNamedPipe == 0 {
			return prompt, nil
		}
	}
	piped, err := term.ReadAll(t.In, replica.MaxRequest)
	if err != nil {
		return "", term.Usage("pipe in a shorter text", "run: standard input: %v", err)
	}
	switch prompt = strings.TrimSpace(prompt + "\n\n" + strings.TrimPrefix(string(piped), "\uFEFF")); {
	case prompt == "":
		return "", term.Usage("pass one as an argument, or pipe one in", "run: there is no prompt")
	case !utf8.ValidString(prompt):
		return "", term.Usage("convert it first", "run: the prompt is not UTF-8 text")
	}
	return prompt, nil
}

// A chat is a conversation with a session's model.
type chat struct {
	Commands
	session
	c        *cli.Context
	template *chattemplate.Profile
	turns    []chattemplate.Message // the user's and the model's, in turn
}

// converse answers each line that the user types, until the end of the input.
func (ch *chat) converse(ctx context.Context) error {
	ch.Hint("chat", `""" starts and ends a longer message · /clear forgets the conversation · Ctrl-D quits`)
	input := bufio.NewReader(ch.In)
	for {
		fmt.Fprint(ch.Err, ">>> ")
		text, err := readMessage(ctx, input)
		switch {
		case err == io.EOF:
			fmt.Fprintln(ch.Err)
			return nil
		case err != nil || text == "/bye" || text == "/exit" || text == "/quit":
			return err
		case text == "/clear":
			ch.turns = nil
		case text != "":
			if err := ch.answer(ctx, text); term.Status(err) == 2 {
				ch.PrintError(err)
			} else if err != nil {
				return err
			}
		}
	}
}

// readMessage returns a line, or the lines between triple quotes. A read from a terminal cannot be interrupted, so its
// goroutine is left to end with the process if ctx is cancelled.
func readMessage(ctx context.Context, input *bufio.Reader) (string, error) {
	const quotes = `"""`
	type result struct {
		text string
		err  error
	}
	done := make(chan result, 1)
	go func() {
		text, err := input.ReadString('\n')
		if rest, quoted := strings.CutPrefix(text, quotes); quoted {
			for text = rest; err == nil && !strings.HasSuffix(strings.TrimSpace(text), quotes); text += rest {
				rest, err = input.ReadString('\n')
			}
			text = strings.TrimSuffix(strings.TrimSpace(text), quotes)
		}
		if text = strings.TrimSpace(text); err == io.EOF && text != "" {
			err = nil
		}
		done <- result{text, err}
	}()
	select {
	case r := <-done:
		return r.text, r.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// answer streams the reply to a prompt. It forgets the oldest turns if the conversation outgrows the context.
func (ch *chat) answer(ctx context.Context, prompt string) error {
	plain := ch.c.String("output") != "json" && ch.c.String("output") != "yaml"
	printer := textPrinter{out: io.Discard}
	if plain {
		printer.out = ch.Out
	}
	turns := ch.turns
	a, err := ch.reply(ctx, turns, prompt, printer.write)
	for errors.Is(err, errTooLong) && len(turns) > 0 {
		turns = turns[2:]
		a, err = ch.reply(ctx, turns, prompt, printer.write)
	}
	if a.Text != "" {
		fmt.Fprintln(printer.out)
	}
	if errors.Is(err, errTooLong) {
		return term.Usage("shorten it, or add the model with a larger --context",
			"run: the prompt does not fit in the context of %d tokens", ch.model.Context)
	} else if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	if len(turns) < len(ch.turns) {
		ch.State("context", fmt.Sprintf("full; forgot the oldest %d messages", len(ch.turns)-len(turns)))
	}
	if a.Finish == "length" && a.Usage.Completion != ch.c.Int("max-tokens") {
		ch.State("context", fmt.Sprintf("full; the reply was cut at %d tokens", ch.model.Context))
	}
	ch.turns = append(turns, chattemplate.Message{Role: "user", Content: prompt},
		chattemplate.Message{Role: "assistant", Content: a.Text})
	ch.Hint("usage", fmt.Sprintf("%d + %d tokens · %.1f tokens/s · %.9f cr",
		a.Usage.Prompt, a.Usage.Completion, a.PerSecond, a.Usage.Cost))
	_, err = ch.Encode(ch.c, a)
	return err
}

// reply generates the reply to a prompt that follows some turns.
func (ch *chat) reply(
	ctx context.Context, turns []chattemplate.Message, prompt string, onText func([]byte),
) (completion, error) {
	r, err := adaptedRequest(ch.template, ch.c.String("system"), turns, prompt)
	if err != nil {
		return completion{}, term.Usage("", "run: %s", term.Clean(err.Error()))
	}
	r.MaxTokens = ch.c.Int("max-tokens")
	r.Sampling = protocol.Sampling{Seed: rand.Uint64(), Temperature: float32(ch.c.Float64("temperature"))}
	if ch.c.IsSet("seed") {
		r.Sampling.Seed = ch.c.Uint64("seed")
	}
	return ch.complete(ctx, r, onText)
}

// adaptedRequest adapts a conversation to a template as serve does, because some templates drop the system message.
func adaptedRequest(
	template *chattemplate.Profile, system string, turns []chattemplate.Message, prompt string,
) (protocol.Request, error) {
	var c chattemplate.Conversation
	if system != "" {
		c.Messages = []chattemplate.Message{{Role: "system", Content: system}}
	}
	c.Messages = append(append(c.Messages, turns...), chattemplate.Message{Role: "user", Content: prompt})
	in, err := template.Prepare(c, time.Now())
	return protocol.Request{Messages: in.Messages}, err
}

// A textPrinter prints whole characters, without those that could control the terminal.
type textPrinter struct {
	out     io.Writer
	pending []byte
}

func (p *textPrinter) write(text []byte) {
	p.pending = append(p.pending, text...)
	n := 0
	for n < len(p.pending) && utf8.FullRune(p.pending[n:]) {
		_, size := utf8.DecodeRune(p.pending[n:])
		n += size
	}
	fmt.Fprint(p.out, strings.Map(dropControl, string(p.pending[:n])))
	p.pending = p.pending[n:]
}
