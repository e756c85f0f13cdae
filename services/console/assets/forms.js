// SPDX-License-Identifier: Apache-2.0
// Keeps the command below a form the same as the input. The server writes it: a label, a line break, and the text.

const form = document.querySelector("form[data-preview]");
const [label, text] = document.querySelectorAll("#command span, #command pre");
const wanted = () => String(new URLSearchParams([...new FormData(form)].filter(([name]) => name !== "password")));
let isLoading = false;

// One request at a time: letters that are typed meanwhile go into the next one.
form?.addEventListener("input", async ({ target }) => {
  if (isLoading || target.type === "password") return;
  isLoading = true;
  try {
    for (let sent; sent !== wanted(); ) {
      sent = wanted();
      const request = { method: "POST", headers: { accept: "text/plain" }, body: new URLSearchParams(sent) };
      const response = await fetch(form.dataset.preview, { ...request, signal: AbortSignal.timeout(40_000) });
      if (!response.ok || response.redirected) throw new Error();
      const [first, ...rest] = (await response.text()).split("\n");
      [label.textContent, text.textContent] = [first, rest.join("\n")];
    }
  } catch {
    text.textContent = "# The console did not return the command for this input.";
  } finally {
    isLoading = false;
  }
});
