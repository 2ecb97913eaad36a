// Accepts dropped files, shows upload progress, and keeps the form's contents if the job is rejected.
const form = document.getElementById('submit');
const [problem, button, progress] = ['.problem', 'button', 'progress'].map(s => form.querySelector(s));

function show(text, busy = false) {
  problem.textContent = text;
  problem.hidden = !text;
  progress.hidden = !busy;
  button.disabled = busy;
}

function fill(input, files) {
  const list = new DataTransfer();
  for (const file of files) list.items.add(file);
  input.files = list.files;
}

addEventListener('dragover', e => { e.preventDefault(); form.classList.add('dragging'); });
addEventListener('dragleave', () => form.classList.remove('dragging'));
addEventListener('drop', e => {
  e.preventDefault();
  form.classList.remove('dragging');
  if ([...e.dataTransfer.items].some(item => item.webkitGetAsEntry()?.isDirectory)) {
    return show('Directories cannot be dropped here. Use meshctl submit --input NAME=DIR');
  }
  const { module, input } = form.elements;
  for (const file of e.dataTransfer.files) {
    if (/\.wasm$/i.test(file.name)) fill(module, [file]);
    else fill(input, [...input.files].filter(f => f.name !== file.name).concat(file));
  }
});

form.onsubmit = e => {
  e.preventDefault();
  const request = new XMLHttpRequest(); // fetch does not report upload progress.
  request.upload.onprogress = p => progress.value = p.loaded / p.total;
  request.upload.onload = () => progress.removeAttribute('value');
  request.onerror = () => show('meshctl is not responding. Check the job list before you submit again.');
  request.onload = () => request.status === 200 ? location.assign(request.responseURL) : show(request.responseText);
  request.open('POST', form.action);
  request.send(new FormData(form));
  show('', true);
};
