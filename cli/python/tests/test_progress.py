from idlemesh._base.progress import progress_bar


def test_log_gets_a_few_whole_lines(monkeypatch, capsys):
    now = 0
    monkeypatch.setattr("tqdm.std.time", lambda: now)
    with progress_bar(True, desc="quick", total=1) as bar:
        bar.update()
    with progress_bar(True, desc="preparing", total=100, leave=False) as bar:
        for _ in range(100):
            now += 1
            bar.update()
    lines = capsys.readouterr().err.splitlines(keepends=True)
    assert all(line.startswith("preparing: ") and line.endswith("]\n") for line in lines)
    assert [line.split()[2] for line in lines] == [f"{n}/100" for n in (3, 9, 21, 45, 93, 100)]
