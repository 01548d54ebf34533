export default {
  output: "standalone",
  serverExternalPackages: process.env.PACKAGE === "external" ? ["@everlock/node"] : [],
};
